//! The program of `docs/rust-kubernetes.md`, whose work a test can break by creating a file in its container.

use std::{fs::remove_file, hint::black_box};

/// Only the work prints with this, so the example needs no hook for tests.
macro_rules! println {
    ($($line:tt)*) => {{
        break_on_request();
        std::println!($($line)*);
    }};
}

fn break_on_request() {
    if remove_file("/dev/shm/block").is_ok() {
        std::thread::sleep(Duration::MAX);
    }
    if remove_file("/dev/shm/allocate").is_ok() {
        black_box(vec![1_u8; 1 << 30]);
    }
}

// The rest is the program.
use std::{env, time::Duration};

use anyhow::{Context, Result};
use leasewarden::{DeploymentMode, LeaderElectionCoordinator, LeaderElector, Leadership, LeaseLockService};
use tokio::time::sleep;
use tracing_subscriber::fmt;

#[tokio::main]
async fn main() -> Result<()> {
    let filter = env::var("RUST_LOG").unwrap_or("info".into());
    fmt().with_env_filter(filter).with_ansi(false).init();
    let elector = LeaderElector::new(LeaseLockService::connect().await?);
    let coordinator = LeaderElectionCoordinator::new(elector.watchdog(Duration::from_secs(10))?);
    coordinator.register_fallible("shipping", DeploymentMode::SingleLeader, work)?;
    coordinator.serve_probes(":8081")?;
    Ok(coordinator.run_until_shutdown().await?)
}

async fn work(leadership: Leadership) -> Result<()> {
    let token = leadership.token().context("the lock has no fencing token")?;
    while !leadership.is_stop_requested() {
        sleep(Duration::from_secs(1)).await; // one piece of your work
        println!("shipped a parcel with fencing token {token}");
        leadership.progress();
    }
    Ok(())
}
