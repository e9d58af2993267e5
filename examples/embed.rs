//! A service that leads a stream, shuts down cleanly and fences its writes. The README tells readers to run it.

use std::{error::Error, io, time::Duration};

use leasewarden::{
    LeaderElector, Leadership, LeaseLockService,
    election::{DeploymentMode, LeaderElectionCoordinator},
};
use tokio::signal::unix::{SignalKind, signal};

#[tokio::main]
async fn main() -> Result<(), Box<dyn Error>> {
    tracing_subscriber::fmt().init(); // logs who leads, and any problems
    let mut terminate = signal(SignalKind::terminate())?;
    let coordinator = LeaderElectionCoordinator::new(LeaderElector::new(LeaseLockService::connect().await?));
    coordinator.register_fallible("orders", DeploymentMode::SingleLeader, process_orders)?;
    coordinator.start_all()?;
    tokio::select! {
        _ = terminate.recv() => {}
        _ = tokio::signal::ctrl_c() => {}
    }
    Ok(coordinator.shutdown(Duration::from_secs(25)).await?) // another process takes over at once
}

/// Your work. Send the token with each write, so that your store can reject a former leader.
async fn process_orders(leadership: Leadership) -> io::Result<()> {
    while !leadership.is_stop_requested() {
        println!("processing orders, {:?}", leadership.token());
        tokio::time::sleep(Duration::from_secs(1)).await;
    }
    Ok(())
}
