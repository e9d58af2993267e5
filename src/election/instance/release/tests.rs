use std::sync::Arc;

use super::*;
use crate::{
    DeploymentMode, LeaderElectionCoordinator, Leadership,
    election::{
        shared::Releases,
        simulation::{Outage, Store, assert_took, secs},
    },
};

async fn leading(streams: u32) -> (Arc<Store>, LeaderElectionCoordinator) {
    let store = Store::new();
    let coordinator = LeaderElectionCoordinator::new(store.elector(120));
    let work = async |leadership: Leadership| leadership.stop_requested().await;
    for stream in 0..streams {
        coordinator
            .register(stream.to_string(), DeploymentMode::SingleLeader, work)
            .unwrap();
    }
    coordinator.start_all().unwrap();
    sleep(secs(1.0)).await;
    (store, coordinator)
}

async fn is_free(coordinator: &LeaderElectionCoordinator) -> bool {
    coordinator.leader("0").await.unwrap().is_none()
}

#[tokio::test(start_paused = true)]
async fn a_shutdown_without_permission_gives_up_after_five_seconds_for_all_streams() {
    for streams in [1, 2, 30] {
        let (store, coordinator) = leading(streams).await;
        store.fail(Outage::Refuses, 600.0);
        let began = Instant::now();
        coordinator.shutdown(secs(25.0)).await.unwrap();
        assert_took(began, 5.0);
    }
}

#[tokio::test(start_paused = true)]
async fn a_shutdown_outlasts_a_short_denial_and_other_failures() {
    use Outage::{Fails, Refuses};
    let cases: [&[_]; 3] = [
        &[(Refuses, 4.9)],
        &[(Fails, 15.0)],
        &[(Refuses, 1.0), (Fails, 10.0), (Refuses, 4.9)],
    ];
    for outages in cases {
        let (store, coordinator) = leading(1).await;
        let fail = async {
            for (outage, length) in outages {
                store.fail(*outage, *length);
                sleep(secs(*length)).await;
            }
        };
        tokio::join!(fail, coordinator.shutdown(secs(25.0))).1.unwrap();
        assert!(is_free(&coordinator).await, "{outages:?}");
    }
}

#[tokio::test(start_paused = true)]
async fn without_a_shutdown_a_release_outlasts_a_long_denial() {
    let (store, coordinator) = leading(1).await;
    store.fail(Outage::Refuses, 60.0);
    coordinator.stop("0").await.unwrap();
    assert!(is_free(&coordinator).await);
}

#[tokio::test(start_paused = true)]
async fn a_shutdown_also_ends_a_release_that_has_begun_before() {
    let (store, coordinator) = leading(1).await;
    store.fail(Outage::Refuses, 600.0);
    tokio::time::timeout(secs(30.0), coordinator.stop("0"))
        .await
        .unwrap_err();
    coordinator.shutdown(secs(10.1)).await.unwrap();
}

#[tokio::test(start_paused = true)]
async fn a_connection_that_closes_after_a_401_does_not_restart_the_limit_until_a_release_succeeds() {
    let releases = Releases::default();
    releases.begin_shutdown();
    let rejected = LockError::ActionRequired("rejected".to_owned());
    let closed = LockError::Unknown("connection closed".to_owned());
    assert_eq!(releases.time_left_after(Some(&rejected)), secs(5.0));
    sleep(secs(2.0)).await;
    releases.time_left_after(Some(&closed));
    assert_eq!(releases.time_left_after(Some(&rejected)), secs(3.0));
    releases.time_left_after(None);
    assert_eq!(releases.time_left_after(Some(&rejected)), secs(5.0));
}
