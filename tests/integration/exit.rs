//! A process that ends without awaiting its releases. The test starts itself for each way to end.

use std::{env, process, sync::mpsc, thread, time::Duration};

use async_trait::async_trait;
use leasewarden::{
    DeploymentMode, Grant, InstanceId, LeaderElectionCoordinator, LeaderElector, Leadership, LockError,
    LockService, LockState, StreamName, Ttl, lock::InMemoryLockService,
};
use leasewarden_harness::{Standstill, command, output};
use tokio::time::sleep;

const CASE: &str = "HOW_TO_END";

/// Needs this long for a release, and then prints it.
struct SlowRelease(InMemoryLockService, Duration);

#[async_trait]
impl LockService for SlowRelease {
    async fn try_acquire(&self, stream: &StreamName, id: &InstanceId, ttl: Ttl) -> Result<Grant, LockError> {
        self.0.try_acquire(stream, id, ttl).await
    }

    async fn renew(&self, stream: &StreamName, id: &InstanceId, ttl: Ttl) -> Result<Grant, LockError> {
        self.0.renew(stream, id, ttl).await
    }

    async fn release(&self, stream: &StreamName, id: &InstanceId) -> Result<(), LockError> {
        sleep(self.1).await;
        println!("the store has the release");
        self.0.release(stream, id).await
    }

    async fn record(&self, stream: &StreamName) -> Result<Option<LockState>, LockError> {
        self.0.record(stream).await
    }
}

#[tokio::main]
async fn program(case: &str) -> Result<(), Box<dyn std::error::Error>> {
    let latency = Duration::from_millis(if case == "the store hangs" { 3_600_000 } else { 50 });
    let elector =
        LeaderElector::new(SlowRelease(InMemoryLockService::new(), latency)).ttl(Ttl::from_secs(3600)?);
    match case {
        "a coordinator" => {
            let coordinator = LeaderElectionCoordinator::new(elector);
            let (began, has_begun) = mpsc::channel();
            coordinator.register("orders", DeploymentMode::SingleLeader, move |_: Leadership| {
                began.send(()).unwrap();
                std::future::pending()
            })?;
            coordinator.start_all()?;
            has_begun.recv()?;
        }
        "an election" => {
            let election = elector.campaign("orders")?;
            election.if_leader(async || {}).await.unwrap();
        }
        _ => {
            let leadership = elector.lead("orders").await?;
            match case {
                "a panic" => panic!("on purpose"),
                "a thread still works" => drop(thread::spawn(move || {
                    let _leadership = leadership;
                    thread::sleep(Duration::MAX);
                })),
                "an exit during the work" => process::exit(1),
                _ => {}
            }
        }
    }
    Err("on purpose".into())
}

#[tokio::test]
async fn the_release_goes_out_first_unless_work_may_still_run() {
    if let Ok(case) = env::var(CASE) {
        let _ = thread::spawn(move || program(&case).is_ok()).join();
        process::exit(1);
    }
    for (case, is_released) in [
        ("an error", true),
        ("a panic", true),
        ("a coordinator", true),
        ("an election", true),
        ("a thread still works", false),
        ("an exit during the work", false),
        ("the store hangs", false),
    ] {
        let standstill = Standstill::watch();
        let mut child = command(env::current_exe().unwrap());
        child.args(["exit::the_release_goes_out_first", "--nocapture"]);
        let ended = output(child.env(CASE, case)).await;
        assert_eq!(ended.code(), Some(1), "{case}: {ended}");
        assert!(
            ended.stdout.contains("the store has the release") == is_released
                || is_released && standstill.excuses("an exit did not wait long enough"),
            "{case}: {ended}"
        );
    }
}
