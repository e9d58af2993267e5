//! A job that one replica runs, and the others skip. `docs/rust.md` shows this code.

use std::time::Duration;

use leasewarden::{LeaderElector, Leadership, LeaseLockService, LockError};
use tokio::signal::unix::{SignalKind, signal};

// [job]
#[tokio::main]
async fn main() -> anyhow::Result<()> {
    tracing_subscriber::fmt().with_ansi(false).init();
    let mut terminate = signal(SignalKind::terminate())?;
    let elector = LeaderElector::new(LeaseLockService::connect().await?).min_hold(Duration::from_mins(30));
    let answer = tokio::select! {
        biased;
        _ = terminate.recv() => anyhow::bail!("got SIGTERM before the report began"),
        answer = elector.try_lead("report") => answer, // waits up to half the hold while the store is down
    };
    match answer {
        Err(LockError::Held { holder, .. }) => println!("skipped: {holder} has the lock"),
        answer => answer?.run_and_release(work).await??, // an error shows as Failing
    }
    Ok(())
}
// [job]

async fn work(_leadership: Leadership) -> anyhow::Result<()> {
    tokio::time::sleep(Duration::from_secs(1)).await; // your work
    println!("sent the report");
    Ok(())
}
