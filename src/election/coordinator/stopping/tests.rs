use futures_util::FutureExt;
use tokio::time::sleep;

use super::*;
use crate::{
    DeploymentMode, LeaderElector, Leadership,
    election::simulation::{Outage, Store, assert_took, secs},
    lock::Outcome,
};

/// A coordinator whose work takes the given number of seconds to stop.
fn service(elector: LeaderElector, needs: f64) -> LeaderElectionCoordinator {
    let coordinator = LeaderElectionCoordinator::new(elector);
    let work = move |leadership: Leadership| async move {
        leadership.stop_requested().await;
        sleep(secs(needs)).await;
    };
    coordinator
        .register("orders", DeploymentMode::SingleLeader, work)
        .unwrap();
    coordinator
}

#[tokio::test(start_paused = true)]
async fn after_a_signal_the_work_may_finish_and_the_lock_is_released() {
    for (ttl, drain, needs, gets) in [
        (15, None, 3.0, 3.0),
        (15, None, 99.0, 15.0),
        (120, None, 99.0, 22.5),
        (15, Some(60.0), 99.0, 60.0),
    ] {
        let store = Store::new();
        let began = Instant::now();
        let mut elector = store.elector(ttl);
        elector.settings.drain_timeout = drain.map(secs);
        service(elector, needs)
            .run_until(sleep(secs(1.0)), pending())
            .await
            .unwrap();
        assert_took(began, 1.0 + gets);
        assert_eq!(store.end().0, Some(Outcome::Stopped));
    }
}

#[tokio::test(start_paused = true)]
async fn a_second_ctrl_c_cancels_the_work() {
    let store = Store::new();
    let began = Instant::now();
    let [first, second] = [1.0, 3.0].map(|at| sleep(secs(at)));
    service(store.elector(15), 99.0)
        .run_until(first, second.map(Ok))
        .await
        .unwrap();
    assert_took(began, 3.0);
    assert_eq!(store.end().0, Some(Outcome::Stopped));
}

#[tokio::test(start_paused = true)]
async fn the_shutdown_of_another_task_ends_it_with_that_limit() {
    for (limit, is_answered, takes) in [(60.0, true, 40.0), (5.0, false, 5.0)] {
        let store = Store::new();
        let began = Instant::now();
        let coordinator = service(store.elector(120), 40.0);
        let other = async {
            sleep(secs(1.0)).await;
            if !is_answered {
                store.fail(Outage::Vanishes, 600.0);
            }
            coordinator.shutdown(secs(limit)).await
        };
        let running = coordinator
            .run_until(pending(), pending())
            .inspect(|_| assert_took(began, 1.0 + takes));
        let (ours, theirs) = tokio::join!(running, other);
        assert_eq!(ours.is_ok(), is_answered);
        assert_eq!(ours, theirs.map_err(CoordinatorError::from));
    }
}

#[tokio::test(start_paused = true)]
async fn if_the_work_shuts_down_it_returns_only_after_the_release() {
    let store = Store::new();
    store.state().latency = secs(1.0);
    let coordinator = Arc::new(LeaderElectionCoordinator::new(store.elector(15)));
    let own = Arc::downgrade(&coordinator);
    let work = move |_| {
        let own = own.upgrade().unwrap();
        async move { own.shutdown(secs(25.0)).await }
    };
    coordinator
        .register_fallible("orders", DeploymentMode::SingleLeader, work)
        .unwrap();
    tokio::spawn(async move { coordinator.run_until(pending(), pending()).await })
        .await
        .unwrap()
        .unwrap();
    assert_eq!(store.end().0, Some(Outcome::Stopped));
}

#[tokio::test(start_paused = true)]
async fn after_a_shutdown_it_starts_nothing() {
    let store = Store::new();
    let coordinator = service(store.elector(15), 0.0);
    coordinator.shutdown(secs(25.0)).await.unwrap();
    coordinator.run_until(pending(), pending()).await.unwrap();
    assert_eq!(store.state().requests, 0);
}
