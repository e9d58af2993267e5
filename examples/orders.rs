//! The program of `docs/rust.md`, which keeps its lock in the file `locks.db`. Here, the files `fail` and `hang` also break its work once.

use std::{io, time::Duration};

use leasewarden::{
    DeploymentMode, LeaderElectionCoordinator, LeaderElector, Leadership, stores::SqliteLockService,
};

#[tokio::main]
async fn main() -> anyhow::Result<()> {
    tracing_subscriber::fmt().with_ansi(false).init();
    let locks = SqliteLockService::open("locks.db")?;
    let elector = LeaderElector::new(locks).watchdog(Duration::from_secs(5))?;
    let coordinator = LeaderElectionCoordinator::new(elector);
    coordinator.register_fallible("orders", DeploymentMode::SingleLeader, work)?;
    Ok(coordinator.run_until_shutdown().await?)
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
