use std::{env, time::Duration};

use anyhow::{Context, Result};
use leasewarden::{DeploymentMode, LeaderElectionCoordinator, LeaderElector, Leadership, LeaseLockService};
use tokio::time::sleep;
use tracing_subscriber::fmt;

#[tokio::main]
async fn main() -> Result<()> {
    let filter = env::var("RUST_LOG").unwrap_or("info".into());
    fmt().with_env_filter(filter).with_ansi(false).init();
    let elector = LeaderElector::new(LeaseLockService::connect().await?).crash_takeover(true);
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
