//! A service as you deploy it: it leads some streams, and on SIGTERM it finishes its work and releases their locks.
//! `docs/rust.md` shows one of its tests.

use std::{io, time::Duration};

use leasewarden::{DeploymentMode, LeaderElectionCoordinator, LeaderElector, Leadership, LeaseLockService};
use tokio::time::sleep;

#[tokio::main]
async fn main() -> anyhow::Result<()> {
    tracing_subscriber::fmt().with_ansi(false).init();
    serve(LeaderElector::new(LeaseLockService::connect().await?)).await
}

async fn serve(elector: LeaderElector) -> anyhow::Result<()> {
    let coordinator = LeaderElectionCoordinator::new(elector);
    for stream in ["orders", "payments"] {
        coordinator.register_fallible(stream, DeploymentMode::SingleLeader, work)?;
    }
    Ok(coordinator.run_until_shutdown().await?)
}

async fn work(leadership: Leadership) -> io::Result<()> {
    println!("leading {}", leadership.stream());
    while !leadership.is_stop_requested() {
        sleep(Duration::from_millis(100)).await; // one piece of your work, with leadership.token()
    }
    Ok(()) // the lock is released when this returns
}

#[cfg(test)]
use leasewarden::{StreamName, lock::InMemoryLockService};

#[cfg(test)]
// [test]
#[tokio::test(start_paused = true)]
async fn the_work_ends_when_another_replica_leads() -> anyhow::Result<()> {
    let locks = InMemoryLockService::new();
    let leadership = LeaderElector::new(locks.clone()).lead("orders").await?;
    let working = tokio::spawn(work(leadership)); // your work

    locks.take_over(&StreamName::new("orders")?, "another-pod");

    tokio::time::timeout(Duration::from_secs(10), working).await???;
    Ok(())
}
// [test]

#[cfg(test)]
#[allow(clippy::unwrap_used, reason = "tests")]
mod tests {
    use leasewarden::LockService;

    use super::*;

    #[tokio::test]
    async fn sigterm_ends_the_work_and_releases_the_locks() {
        let locks = InMemoryLockService::new();
        let streams = ["orders", "payments"].map(|name| StreamName::new(name).unwrap());
        let terminate_once_it_leads = async {
            for stream in &streams {
                while locks.lock_state(stream).await.unwrap().is_none() {
                    sleep(Duration::from_millis(5)).await;
                }
            }
            rustix::process::kill_process(rustix::process::getpid(), rustix::process::Signal::TERM).unwrap();
        };
        let served =
            async { tokio::join!(serve(LeaderElector::new(locks.clone())), terminate_once_it_leads).0 };
        tokio::time::timeout(Duration::from_secs(60), served)
            .await
            .unwrap()
            .unwrap();
        for stream in &streams {
            assert_eq!(locks.record(stream).await.unwrap(), None, "{stream} is released");
        }
    }

    #[test]
    fn the_guide_shows_this_code() {
        let page = include_str!("../docs/rust.md");
        let code = include_str!("coordinator.rs")
            .split("// [test]\n")
            .nth(1)
            .unwrap();
        assert!(page.contains(&format!("```rust\n{code}```")));
    }
}
