use std::{
    collections::HashMap,
    future::pending,
    sync::{Arc, Mutex},
};

use super::*;
use crate::{
    Leadership, StreamName,
    election::{
        DeploymentMode, LeaderElectionCoordinator, Role,
        simulation::{Outage, Store, secs, seed_jitter},
    },
    support::mutex::lock,
};

/// A coordinator, and when the work of each stream began and returned.
struct Replica {
    coordinator: LeaderElectionCoordinator,
    began: Times,
    returned: Times,
}

type Times = Arc<Mutex<HashMap<StreamName, Instant>>>;

impl Replica {
    /// Starts streams, 20 ms apart, whose work needs `drain` to finish.
    async fn start(coordinator: LeaderElectionCoordinator, streams: usize, drain: Duration) -> Self {
        let times = (Times::default(), Times::default());
        for name in (0..streams).map(|n| n.to_string()) {
            let times = times.clone();
            let work = move |leadership: Leadership| {
                let (began, returned) = times.clone();
                async move {
                    lock(&began).insert(leadership.stream().clone(), Instant::now());
                    leadership.stop_requested().await;
                    sleep(drain).await;
                    lock(&returned).insert(leadership.stream().clone(), Instant::now());
                }
            };
            coordinator
                .register(&name, DeploymentMode::SingleLeader, work)
                .unwrap();
            coordinator.start(&name).unwrap();
            sleep(secs(0.02)).await;
        }
        let (began, returned) = times;
        Self {
            coordinator,
            began,
            returned,
        }
    }
}

fn coordinator(store: &Arc<Store>, ttl: u64) -> LeaderElectionCoordinator {
    seed_jitter(1);
    LeaderElectionCoordinator::new(store.elector(ttl))
}

/// The median time without a leader, and how long the shutdown took. The store needs `write` for each write.
async fn hand_over(streams: usize, ttl: u64, write: Duration) -> (Duration, Duration) {
    let store = Store::new();
    let leader = Replica::start(coordinator(&store, ttl), streams, Duration::ZERO).await;
    let standby = Replica::start(coordinator(&store, ttl), streams, Duration::ZERO).await;
    store.state().service_time = write;
    let asked = Instant::now();
    leader.coordinator.shutdown(secs(60.0)).await.unwrap();
    let took = asked.elapsed();
    sleep(secs(5.0)).await;
    let returned = lock(&leader.returned);
    let began = lock(&standby.began);
    let mut gaps: Vec<_> = returned.iter().map(|(stream, at)| began[stream] - *at).collect();
    assert_eq!(gaps.len(), streams);
    gaps.sort();
    (gaps[streams / 2], took)
}

#[tokio::test(start_paused = true)]
async fn sixteen_streams_wait_for_nothing_but_the_store() {
    let write = secs(0.003);
    let (gap, took) = hand_over(16, 15, write).await;
    assert!(gap <= write * 3 && took <= write * 32, "{gap:?}, {took:?}");
}

#[tokio::test(start_paused = true)]
async fn slow_releases_overlap_to_meet_the_limit_and_leave_the_drain_timeout_whole() {
    for (chosen, drain) in [(None, 14.9), (Some(18.0), 17.9)] {
        let store = Store::new();
        seed_jitter(1);
        let mut elector = store.elector(15);
        elector.settings.drain_timeout = chosen.map(secs);
        let coordinator = LeaderElectionCoordinator::new(elector);
        // This stream is the first to stop, and the others wait for its release.
        let quick = |leadership: Leadership| async move { leadership.stop_requested().await };
        coordinator.register_and_start("-", quick);
        let leader = Replica::start(coordinator, 100, secs(drain)).await;
        store.state().latency = secs(2.0);
        leader.coordinator.shutdown(secs(25.0)).await.unwrap();
        assert_eq!(lock(&leader.returned).len(), 100);
    }
}

#[tokio::test(start_paused = true)]
async fn a_hundred_releases_of_two_seconds_each_end_within_the_limit() {
    let store = Store::new();
    let leader = Replica::start(coordinator(&store, 15), 100, Duration::ZERO).await;
    store.state().latency = secs(2.0);
    leader.coordinator.shutdown(secs(25.0)).await.unwrap();
}

#[tokio::test(start_paused = true)]
async fn the_limit_caps_the_drain_of_work_that_ignores_the_stop() {
    let coordinator = coordinator(&Store::new(), 60);
    coordinator.register_and_start("a", |_| pending());
    sleep(secs(1.0)).await;
    let asked = Instant::now();
    coordinator.shutdown(secs(25.0)).await.unwrap();
    assert_eq!(asked.elapsed(), secs(22.5));
    assert_eq!(coordinator.leader("a").await, Ok(None));
}

#[tokio::test(start_paused = true)]
async fn a_standby_stops_at_once_unless_it_has_an_acquisition_to_undo() {
    // After 20 s without the store, the lock has expired, and the standby is trying to acquire it.
    for (outage, took, requests) in [(0.0, 0.0, 0), (20.0, 2.0, 3)] {
        let store = Store::new();
        let _leader = Replica::start(coordinator(&store, 15), 3, Duration::ZERO).await;
        let standby = Replica::start(coordinator(&store, 15), 3, Duration::ZERO)
            .await
            .coordinator;
        store.state().next_outage = Some((Outage::Waits, secs(600.0)));
        sleep(secs(outage)).await;
        let asked = Instant::now();
        let before = store.state().requests;
        standby.shutdown(secs(25.0)).await.unwrap();
        assert_eq!(
            (asked.elapsed(), store.state().requests - before),
            (secs(took), requests)
        );
        assert!(
            standby
                .statuses()
                .iter()
                .all(|status| status.role == Role::Stopped)
        );
    }
}

mod long {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn a_thousand_streams_are_handed_over_at_the_pace_of_a_slow_store() {
        let write = secs(0.01);
        let (gap, _) = hand_over(1000, 60, write).await;
        assert!(gap <= write * 20, "{gap:?}");
    }
}
