//! The program of `docs/rust.md`. It keeps its lock in the file `locks.db`, and the files `fail` and `hang` break its work once.

use std::{error::Error, fs, io, time::Duration};

use leasewarden::{
    LeaderElector, Leadership,
    election::{DeploymentMode, LeaderElectionCoordinator},
    stores::SqliteLockService,
};

#[tokio::main]
async fn main() -> Result<(), Box<dyn Error>> {
    tracing_subscriber::fmt().init();
    let locks = SqliteLockService::open("locks.db")?;
    let elector = LeaderElector::new(locks).watchdog(Duration::from_secs(5))?;
    let coordinator = LeaderElectionCoordinator::new(elector);
    coordinator.register_fallible("orders", DeploymentMode::SingleLeader, work)?;
    coordinator.start_all()?;
    tokio::signal::ctrl_c().await?;
    coordinator.shutdown(Duration::from_secs(25)).await?;
    Ok(())
}

async fn work(leadership: Leadership) -> io::Result<()> {
    while !leadership.is_stop_requested() {
        if fs::remove_file("fail").is_ok() {
            return Err(io::Error::other("could not reach the database"));
        }
        if fs::remove_file("hang").is_ok() {
            std::future::pending::<()>().await;
        }
        println!("processed an order, {:?}", leadership.token()); // send the token with each write
        leadership.progress();
        tokio::time::sleep(Duration::from_secs(1)).await;
    }
    Ok(())
}
