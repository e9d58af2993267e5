//! The smallest service. The README shows this code.

use leasewarden::{DeploymentMode, LeaderElectionCoordinator, LeaderElector, Leadership, LeaseLockService};

#[tokio::main]
async fn main() -> anyhow::Result<()> {
    tracing_subscriber::fmt().with_ansi(false).init(); // logs who leads, and any problems
    let coordinator = LeaderElectionCoordinator::new(LeaderElector::new(LeaseLockService::connect().await?));
    coordinator.register_fallible("invoices", DeploymentMode::SingleLeader, work)?;
    Ok(coordinator.run_until_shutdown().await?) // hands over on SIGTERM or Ctrl-C
}

async fn work(leadership: Leadership) -> anyhow::Result<()> {
    while !leadership.is_stop_requested() {
        println!("sent an invoice");
        tokio::time::sleep(std::time::Duration::from_secs(1)).await;
    }
    Ok(())
}
