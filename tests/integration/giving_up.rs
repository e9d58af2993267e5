//! Standbys and leaders that stop.

use std::{future::pending, time::Duration};

use leasewarden::{
    LeaderElector,
    election::{DeploymentMode, LeaderElectionCoordinator},
    lock::InMemoryLockService,
};
use leasewarden_faultproxy::{Fault, Match};
use leasewarden_harness::{blocking, log};
use tokio::time::sleep;

use crate::support::{LIMIT, Namespace, Replica};

#[tokio::test]
async fn a_standby_that_has_written_nothing_stops_without_the_api_server() {
    let ns = Namespace::new("standby-stops").await;
    let _leadership = Replica::new(ns.locks(), "a", 3600).leads().await;
    let proxy = ns.proxy();
    let standby = Replica::new(ns.locks_behind(&proxy), "b", 3600);
    let coordinator = LeaderElectionCoordinator::new(standby.elector.clone());
    // `orders` knows its leader. Of the others, some wait for a read, and some for their turn to send one.
    let start = |stream: &str| {
        coordinator
            .register(stream, DeploymentMode::SingleLeader, |_| pending())
            .unwrap();
        coordinator.start(stream).unwrap();
    };
    start("orders");
    standby.was_refused().await;
    let paused = proxy.rule(Match::any().path(ns.path("")), Fault::Hold);
    (0..50).for_each(|n| start(&format!("stream-{n}")));
    paused.wait_fired(1, LIMIT).await.unwrap();
    // With this TTL, a request would be waited for until the limit.
    coordinator.shutdown(LIMIT).await.unwrap();
}

#[tokio::test(start_paused = true)]
async fn a_release_that_waits_for_a_clone_logs_why() {
    log::begin();
    let elector = LeaderElector::new(InMemoryLockService::new());
    let leadership = elector.lead("forgotten-clone").await.unwrap();
    let released = tokio::spawn(leadership.clone().release());
    sleep(Duration::from_secs(6)).await;
    drop(leadership);
    released.await.unwrap();
    // Another thread writes the log, in real time.
    let logged = || log::lines(&["forgotten-clone", "waits for a clone"]);
    blocking::eventually("it is logged", || !logged().is_empty());
    assert_eq!(logged().len(), 1);
}
