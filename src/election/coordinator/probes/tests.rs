use std::{future::pending, time::Instant};

use tokio::{
    sync::mpsc::{UnboundedReceiver, unbounded_channel},
    time::sleep,
};

use super::*;
use crate::{
    DeploymentMode::{self, AllInstances, SingleLeader},
    LeaderElector, Leadership, Ttl,
    election::simulation::{Outage, Store, secs},
    lock::InMemoryLockService,
};

/// The work hangs. It sends a clone of its leadership, which stands for a blocked thread.
fn hanging(
    elector: LeaderElector,
    mode: DeploymentMode,
) -> (LeaderElectionCoordinator, UnboundedReceiver<Leadership>) {
    let coordinator = LeaderElectionCoordinator::new(elector);
    let (sender, clones) = unbounded_channel();
    let work = move |leadership| {
        drop(sender.send(leadership));
        pending()
    };
    coordinator.register("orders", mode, work).unwrap();
    coordinator.start_all().unwrap();
    (coordinator, clones)
}

#[tokio::test(start_paused = true)]
async fn stalled_work_gets_the_longest_of_watchdog_ttl_and_drain_timeout() {
    for (watchdog, ttl, drain) in [(60.0, 15, 15.0), (5.0, 60, 15.0), (5.0, 15, 60.0)] {
        let elector = Store::new().elector(ttl).drain_timeout(secs(drain));
        let (coordinator, mut clones) = hanging(elector.watchdog(secs(watchdog)).unwrap(), SingleLeader);
        let blocked = clones.recv().await.unwrap();
        sleep(secs(watchdog + 59.9)).await;
        assert!(coordinator.is_alive());
        blocked.progress();
        sleep(secs(0.2)).await;
        assert!(!coordinator.is_alive() && coordinator.is_ready());
        drop(blocked);
        assert!(coordinator.is_alive());
        assert!(clones.recv().await.unwrap().is_valid());
    }
}

#[tokio::test(start_paused = true)]
async fn a_process_that_can_still_compete_is_alive_and_ready() {
    for case in [
        "the work ends",
        "no watchdog",
        "no lock",
        "a clone outlives an outage",
    ] {
        let store = Store::new();
        let mut elector = store.elector(15);
        if case != "no watchdog" {
            elector = elector.watchdog(secs(20.0)).unwrap();
        }
        let mode = if case == "no lock" {
            AllInstances
        } else {
            SingleLeader
        };
        let (coordinator, mut clones) = hanging(elector, mode);
        let mut clone = clones.recv().await;
        drop(clones);
        match case {
            "the work ends" => drop(clone.take()),
            "a clone outlives an outage" => store.fail(Outage::Fails, 600.0),
            _ => {}
        }
        for _ in 0..3000 {
            sleep(secs(0.1)).await;
            assert!(coordinator.is_alive() && coordinator.is_ready(), "{case}");
        }
    }
}

#[tokio::test]
async fn a_blocked_runtime_is_noticed_even_if_the_lock_was_lost_before_the_stall() {
    let locks = InMemoryLockService::new();
    let elector = LeaderElector::new(locks.clone()).ttl(Ttl::from_secs(1).unwrap());
    let (coordinator, mut clones) = hanging(elector.watchdog(secs(1.0)).unwrap(), SingleLeader);
    let leadership = clones.recv().await.unwrap();
    locks.take_over(leadership.stream(), "other");
    block_while_alive(&coordinator);
}

#[tokio::test]
async fn a_standby_whose_runtime_is_blocked_is_noticed_when_it_has_won_the_lock() {
    let locks = InMemoryLockService::new();
    let other = LeaderElector::new(locks.peer()).ttl(Ttl::from_secs(3600).unwrap());
    let leadership = other.lead("orders").await.unwrap();
    let elector = LeaderElector::new(locks).ttl(Ttl::from_secs(1).unwrap());
    let (coordinator, _) = hanging(elector.watchdog(secs(1.0)).unwrap(), SingleLeader);
    coordinator.becomes("orders", Role::Standby).await;
    drop(leadership);
    block_while_alive(&coordinator);
}

/// Blocks the only thread of the runtime.
fn block_while_alive(coordinator: &LeaderElectionCoordinator) {
    let deadline = Instant::now() + secs(120.0);
    while coordinator.is_alive() {
        assert!(Instant::now() < deadline);
        std::thread::sleep(secs(0.05));
    }
}
