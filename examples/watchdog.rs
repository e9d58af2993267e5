//! A plain lock with a watchdog. If the work fails or hangs, the lock is released, and the program exits with an error.

use std::time::Duration;

use leasewarden::{LeaderElector, Leadership, LeaseLockService};
use tokio::signal::unix::{SignalKind, signal};

// [lock]
#[tokio::main]
async fn main() -> anyhow::Result<()> {
    tracing_subscriber::fmt().with_ansi(false).init();
    let mut terminate = signal(SignalKind::terminate())?;
    let elector = LeaderElector::new(LeaseLockService::connect().await?).watchdog(Duration::from_secs(60))?;
    let leadership = tokio::select! {
        biased;
        _ = terminate.recv() => anyhow::bail!("got SIGTERM before the import began"),
        leadership = elector.lead("import") => leadership?,
    };
    leadership.run_and_release(work).await?
}
// [lock]

async fn work(leadership: Leadership) -> anyhow::Result<()> {
    for order in 1..=10 {
        tokio::time::sleep(Duration::from_secs(1)).await; // your work, with leadership.token()
        println!("imported order {order}");
        leadership.progress();
    }
    Ok(())
}
