//! Work that ends itself, and streams that come and go, on paused time.

use std::time::Duration;

use futures_util::FutureExt;
use tokio::{
    sync::mpsc::unbounded_channel,
    time::{Instant, sleep, timeout},
};

use super::*;
use crate::election::{
    StopReason, WorkEnd,
    simulation::{Outage, Store, secs, seed_jitter},
};
use crate::lock::Operation;

fn coordinator() -> LeaderElectionCoordinator {
    seed_jitter(1);
    LeaderElectionCoordinator::new(Store::new().elector(15))
}

#[tokio::test(start_paused = true)]
async fn work_that_ends_its_own_leadership_does_not_wait_for_itself() {
    for call in ["release", "stop", "restart", "unregister", "shutdown"] {
        seed_jitter(1);
        let elector = Store::new().elector(15).drain_timeout(Duration::MAX);
        let coordinator = Arc::new(LeaderElectionCoordinator::new(elector));
        let shared = Arc::downgrade(&coordinator);
        let (returned, mut returns) = unbounded_channel();
        let work = move |leadership: Leadership| {
            let coordinator = shared.upgrade().unwrap();
            let returned = returned.clone();
            async move {
                let token = leadership.token();
                sleep(secs(1.0)).await;
                match call {
                    "release" => leadership.release().await,
                    "stop" => coordinator.stop("a").await.unwrap(),
                    "restart" => coordinator.restart("a").await.unwrap(),
                    "unregister" => coordinator.unregister("a").await.unwrap(),
                    _ => coordinator.shutdown(Duration::MAX).await.unwrap(),
                }
                let _ = returned.send(token);
            }
        };
        coordinator.register_and_start("a", work);
        sleep(secs(1.1)).await;
        let token = returns.try_recv().expect(call);
        let holder = coordinator.leader("a").await.unwrap();
        assert!(holder.is_none_or(|next| next.token > token), "{call}");
        coordinator.shutdown(secs(0.5)).await.unwrap();
    }
}

#[tokio::test(start_paused = true)]
async fn a_release_inside_run_returns_and_the_lock_stays_held_until_the_work_has_ended() {
    let elector = Store::new().elector(15);
    let outer = elector.lead("a").await.unwrap();
    let inner = elector.lead("b").await.unwrap();
    let work = outer.run(inner.run(outer.clone().release()));
    assert_eq!(work.now_or_never(), Some(Ok(Ok(()))));
    assert!(outer.is_stop_requested() && elector.try_lead("a").await.is_err());
    // Inside the work of another leadership, `release` waits as usual.
    inner.run(outer.release()).await.unwrap();
    assert_eq!(
        elector.settings.locks.record(&"a".parse().unwrap()).await,
        Ok(None)
    );
}

#[tokio::test(start_paused = true)]
async fn the_futures_of_a_leadership_are_sync() {
    fn is_pending(future: impl Future + Send + Sync) -> bool {
        future.now_or_never().is_none()
    }
    let leadership = Store::new().elector(15).lead("a").await.unwrap();
    assert!(is_pending(leadership.lost()));
    assert!(is_pending(leadership.stop_requested()));
    assert!(is_pending(leadership.run(std::future::pending::<()>())));
    assert!(is_pending(leadership.release()));
}

#[tokio::test(start_paused = true)]
async fn the_pause_grows_only_while_the_work_ends_soon() {
    for (runs_for, pause) in [
        (secs(1.0), secs(30.0)..secs(60.1)),
        (secs(15.0), secs(0.5)..secs(1.1)),
    ] {
        let coordinator = coordinator();
        let (began, mut begins) = unbounded_channel();
        let work = move |_| {
            let _ = began.send(Instant::now());
            sleep(runs_for)
        };
        coordinator.register_and_start("a", work);
        for _ in 0..10 {
            begins.recv().await;
        }
        let ended = begins.recv().await.unwrap() + runs_for;
        let paused = begins.recv().await.unwrap() - ended;
        assert!(pause.contains(&paused), "{runs_for:?}: {paused:?}");
    }
}

#[tokio::test(start_paused = true)]
async fn an_unregistered_stream_is_released_and_forgotten() {
    let coordinator = coordinator();
    coordinator.register_and_start("a", |_| sleep(secs(5.0)));
    coordinator.becomes("a", Role::Leader).await;
    let status = coordinator.watch("a").unwrap();
    coordinator.unregister("a").await.unwrap();
    assert_eq!(coordinator.leader("a").await, Ok(None));
    assert_eq!(status.borrow().role, Role::Stopped);
    assert!(
        status.has_changed().is_err(),
        "the stream and its work are dropped"
    );
    assert!(coordinator.statuses().is_empty() && lock(&coordinator.leaving).is_empty());
    assert_eq!(
        coordinator.unregister("a").await,
        Err(CoordinatorError::Unknown("a".to_owned()))
    );
}

#[tokio::test(start_paused = true)]
async fn guarded_work_takes_no_step_after_a_loss_and_keeps_no_clone() {
    let store = Store::new();
    let leadership = store.elector(15).lead("a").await.unwrap();
    assert_eq!(leadership.guard(async { 7 }).await, 7);
    let task = tokio::spawn(leadership.guard(sleep(secs(5.0))));
    store
        .locks(leadership.stream())
        .take_over(leadership.stream(), "other");
    sleep(secs(10.0)).await;
    assert!(!task.is_finished());
    timeout(secs(1.0), leadership.release()).await.unwrap();
}

#[tokio::test(start_paused = true)]
async fn a_coordinator_inherits_crash_takeover_unless_there_is_a_minimum_hold() {
    for (enabled, min_hold, expected) in [(true, 0.0, 1), (false, 0.0, 0), (true, 60.0, 0)] {
        let store = Store::new();
        let elector = store.elector(15).crash_takeover(enabled).min_hold(secs(min_hold));
        let coordinator = LeaderElectionCoordinator::new(elector);
        let work = |leadership: Leadership| async move { leadership.stop_requested().await };
        coordinator.register_and_start("a", work);
        sleep(secs(1.0)).await;
        assert_eq!(coordinator.status("a").unwrap().role, Role::Leader);
        let hints = store.state().hints.clone();
        let asks = hints
            .iter()
            .filter(|(operation, _, asks)| *operation == Operation::Acquire && *asks);
        assert_eq!(asks.count(), expected);
    }
}

#[tokio::test(start_paused = true)]
async fn the_role_changes_when_the_work_ends_even_if_the_release_gets_no_reply() {
    for reason in [StopReason::Moved, StopReason::Released, StopReason::Shutdown] {
        let store = Store::new();
        let coordinator = LeaderElectionCoordinator::new(store.elector(15));
        let (began, mut begins) = unbounded_channel();
        let work = move |leadership: Leadership| {
            let _ = began.send(Arc::clone(leadership.stop()));
            async move { leadership.stop_requested().await }
        };
        coordinator.register_and_start("a", work);
        let stop = begins.recv().await.unwrap();
        assert_eq!(coordinator.status("a").unwrap().role, Role::Leader);

        store.state().next_outage = Some((Outage::Vanishes, secs(60.0)));
        if reason == StopReason::Shutdown {
            assert!(coordinator.stop("a").now_or_never().is_none());
        } else {
            stop.request(reason);
        }
        sleep(secs(0.1)).await;
        let status = coordinator.status("a").unwrap();
        assert_eq!((status.role, status.token), (Role::Standby, None), "{reason:?}");
        let end = match reason {
            StopReason::Moved => WorkEnd::Moved,
            StopReason::Shutdown => WorkEnd::Stopped,
            _ => WorkEnd::Returned,
        };
        assert_eq!(status.last_end, Some(end));
        assert!(
            coordinator.leader("a").await.unwrap().is_some(),
            "the release was answered"
        );
    }
}
