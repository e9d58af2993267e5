//! A leader whose work is several tasks that stop on a cancellation token. `docs/rust.md` shows this code.

use std::time::Duration;

use leasewarden::{DeploymentMode, LeaderElectionCoordinator, LeaderElector, Leadership, LeaseLockService};
use tokio::{
    task::{JoinError, JoinSet},
    time::sleep,
};
use tokio_util::sync::CancellationToken;

#[tokio::main]
async fn main() -> anyhow::Result<()> {
    tracing_subscriber::fmt().with_ansi(false).init();
    let coordinator = LeaderElectionCoordinator::new(LeaderElector::new(LeaseLockService::connect().await?));
    coordinator.register_fallible("queues", DeploymentMode::SingleLeader, work)?;
    Ok(coordinator.run_until_shutdown().await?)
}

// [tasks]
async fn work(leadership: Leadership) -> Result<(), JoinError> {
    let mut tasks = JoinSet::new();
    for queue in ["orders", "payments"] {
        tasks.spawn(leadership.guard(consume(queue, leadership.stop_token())));
    }
    while let Some(ended) = tasks.join_next().await {
        ended?; // if one task panics, this aborts the others
    }
    Ok(())
}
// [tasks]

/// Your task. It needs to know nothing about leader election.
async fn consume(queue: &str, stop: CancellationToken) {
    while !stop.is_cancelled() {
        sleep(Duration::from_secs(1)).await;
        println!("processed a message of {queue}");
    }
}
