//! The program of `docs/rust.md`, which keeps its lock in the file `locks.db`. Here, the files `fail` and `hang` also break its work once.

use std::{error::Error, io, time::Duration};

use leasewarden::{
    LeaderElector, Leadership,
    election::{DeploymentMode, LeaderElectionCoordinator},
    stores::SqliteLockService,
};
use tokio::signal::unix::{SignalKind, signal};

#[tokio::main]
async fn main() -> Result<(), Box<dyn Error>> {
    tracing_subscriber::fmt().init();
    let mut sigterm = signal(SignalKind::terminate())?;
    let locks = SqliteLockService::open("locks.db")?;
    let elector = LeaderElector::new(locks).watchdog(Duration::from_secs(5))?;
    let coordinator = LeaderElectionCoordinator::new(elector);
    coordinator.register_fallible("orders", DeploymentMode::SingleLeader, work)?;
    coordinator.start_all()?;
    tokio::select! {
        _ = sigterm.recv() => {}
        _ = tokio::signal::ctrl_c() => {}
    }
    coordinator.shutdown(Duration::from_secs(25)).await?;
    Ok(())
}

async fn work(leadership: Leadership) -> io::Result<()> {
    while !leadership.is_stop_requested() {
        break_on_request().await?;
        println!("processed an order, {:?}", leadership.token());
        leadership.progress();
        tokio::time::sleep(Duration::from_secs(1)).await;
    }
    Ok(())
}

async fn break_on_request() -> io::Result<()> {
    if std::fs::remove_file("fail").is_ok() {
        return Err(io::Error::other("could not reach the database"));
    }
    if std::fs::remove_file("hang").is_ok() {
        std::future::pending::<()>().await;
    }
    Ok(())
}
