//! For `make bench ARGS=crash`: times locks in a Pod, by default and with `crash_takeover(false)`, which uses no file.

use std::time::{Duration, Instant};

use anyhow::Result;
use leasewarden::{LeaderElector, LeaseLockService, lock::InMemoryLockService};
use tokio::time::sleep;

async fn plain_lock([elector, _]: &[LeaderElector; 2]) -> Result<Duration> {
    let began = Instant::now();
    elector.lead("plain").await?.release().await;
    Ok(began.elapsed())
}

async fn hand_over([leader, standby]: &[LeaderElector; 2]) -> Result<Duration> {
    let leadership = leader.lead("service").await?;
    let (next, began) = tokio::join!(standby.lead("service"), async {
        sleep(Duration::from_millis(50)).await;
        drop(leadership);
        Instant::now()
    });
    let took = began.elapsed();
    next?.release().await;
    Ok(took)
}

/// Prints the medians. The two settings take turns.
async fn compare(
    name: &str,
    rounds: usize,
    default: [LeaderElector; 2],
    measure: impl AsyncFn(&[LeaderElector; 2]) -> Result<Duration>,
) -> Result<()> {
    let off = default.clone().map(|elector| elector.crash_takeover(false));
    let mut times = [Vec::new(), Vec::new()];
    for _ in 0..rounds {
        times[0].push(measure(&default).await?);
        times[1].push(measure(&off).await?);
    }
    let [default, off] = times.map(|mut times| *times.select_nth_unstable(rounds / 2).1);
    println!(
        "| {name} | {default:.2?} | {off:.2?} | {:.2} |",
        default.div_duration_f64(off)
    );
    Ok(())
}

#[tokio::main]
async fn main() -> Result<()> {
    let leases = [
        LeaseLockService::connect().await?,
        LeaseLockService::connect().await?,
    ]
    .map(LeaderElector::new);
    let memory = [(); 2].map(|()| LeaderElector::new(InMemoryLockService::new()));
    println!("| | by default | turned off | ratio |\n|---|---|---|---|");
    compare("a hand-over", 200, leases.clone(), hand_over).await?;
    compare("a plain lock", 500, leases, plain_lock).await?;
    compare("a plain lock in memory", 20_000, memory, plain_lock).await
}
