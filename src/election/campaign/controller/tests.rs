use std::sync::{
    Arc,
    atomic::{AtomicU32, Ordering::Relaxed},
};

use futures_util::StreamExt;
use tokio::{task::JoinHandle, time::Instant};

use super::*;
use crate::{
    LeaderElector,
    election::simulation::{Outage, Store, assert_took, secs},
    lock::Outcome,
};

/// A controller that reconciles one object whenever it is elected.
struct Replica {
    election: Election,
    signal: CancellationToken,
    starts: Arc<AtomicU32>,
    /// A digit for each completed reconcile: the number of the controller that ran it.
    done: Arc<AtomicU32>,
    task: JoinHandle<Result<(), ControllerError>>,
}

impl Replica {
    async fn start(elector: LeaderElector, reconcile_takes: f64) -> Self {
        let election = elector.campaign("orders").unwrap();
        let signal = CancellationToken::new();
        let starts = Arc::<AtomicU32>::default();
        let done = Arc::<AtomicU32>::default();
        let reconcile = move |number, done: Arc<AtomicU32>| async move {
            sleep(secs(reconcile_takes)).await;
            done.store(done.load(Relaxed) * 10 + number, Relaxed);
            Ok::<_, ()>(())
        };
        let shared = (election.clone(), starts.clone(), done.clone());
        let controller = move || {
            let (election, starts, done) = shared.clone();
            let number = starts.fetch_add(1, Relaxed) + 1;
            let mut gate = election.gate(reconcile, ());
            election
                .elected()
                .for_each(move |()| gate(number, done.clone()).map(drop))
        };
        let task = tokio::spawn(election.clone().run_until(
            signal.clone().cancelled_owned().map(Ok),
            pending(),
            controller,
        ));
        sleep(secs(1.0)).await;
        Self {
            election,
            signal,
            starts,
            done,
            task,
        }
    }

    fn counts(&self) -> (u32, u32) {
        (self.starts.load(Relaxed), self.done.load(Relaxed))
    }
}

#[tokio::test(start_paused = true)]
async fn only_the_leader_calls_the_reconciler_and_its_errors_are_no_failures() {
    let store = Store::new();
    let a = Replica::start(store.elector(15), 0.0).await;
    let b = Replica::start(store.elector(15), 0.0).await;
    let mut calls = 0;
    for (replica, result) in [(&a, Err(3)), (&b, Ok("skipped"))] {
        let reconcile = |x: u8, y: u8| {
            calls += 1;
            async move { Err(x + y) }
        };
        assert_eq!(replica.election.gate(reconcile, "skipped")(1, 2).await, result);
    }
    assert_eq!(calls, 1);
    a.signal.cancel();
    a.task.await.unwrap().unwrap();
    assert_eq!(store.end(), (Some(Outcome::Stopped), None));
}

#[tokio::test(start_paused = true)]
async fn a_signal_or_a_resignation_lets_the_reconcile_finish_and_the_standby_stays_warm() {
    for by_signal in [true, false] {
        let store = Store::new();
        let began = Instant::now();
        let elector = if by_signal {
            store.elector(15).drain_timeout(secs(40.0))
        } else {
            store.elector(60)
        };
        let a = Replica::start(elector, 40.0).await;
        let b = Replica::start(store.elector(15), 0.0).await;
        if by_signal {
            a.signal.cancel();
        } else {
            a.election.resign(secs(55.0)).await.unwrap();
        }
        a.task.await.unwrap().unwrap();
        assert_took(began, 40.0);
        sleep(secs(2.0)).await;
        assert_eq!((a.done.load(Relaxed), b.counts()), (1, (1, 1)));
    }
}

#[tokio::test(start_paused = true)]
async fn only_an_outage_that_costs_the_lock_replaces_the_controller_of_a_leader() {
    // An outage begins with a renewal, at random between 4.5 and 5.5 s into a grant of 13.57 s. So one of 9.1 s always outlasts the grant.
    for outage in Outage::ALL {
        for (seconds, counts) in [(5.0, (1, 1)), (9.1, (2, 12)), (20.0, (2, 12))] {
            let store = Store::new();
            let a = Replica::start(store.elector(15), 0.0).await;
            store.fail(outage, seconds);
            sleep(secs(120.0)).await;
            assert_eq!(a.counts(), counts, "{outage:?} for {seconds} s");
        }
    }
}

#[tokio::test(start_paused = true)]
async fn a_replaced_controller_reconciles_nothing() {
    let a = Replica::start(Store::new().elector(15), 0.0).await;
    let recovery = CancellationToken::new();
    let mut gate = REPLACED.sync_scope(recovery.clone(), || {
        a.election.gate(|(), ()| async { Ok::<_, ()>("done") }, "skipped")
    });
    assert_eq!(gate((), ()).await, Ok("done"));
    recovery.cancel();
    assert_eq!(gate((), ()).await, Ok("skipped"));
}

#[tokio::test(start_paused = true)]
async fn the_watchdog_spares_an_idle_or_busy_controller_and_deposes_one_that_hangs() {
    let store = Store::new();
    let a = Replica::start(store.elector(15).watchdog(secs(5.0)).unwrap(), 4.9).await;
    sleep(secs(600.5)).await;
    let mut gate = a
        .election
        .gate(|seconds, ()| sleep(secs(seconds)).map(Err), "skipped");
    let hanging = tokio::spawn(gate(3600.0, ()));
    for _ in 0..10 {
        assert_eq!(gate(4.9, ()).await, Err(()));
    }
    assert_eq!(a.counts(), (1, 1));
    let began = Instant::now();
    assert_eq!(hanging.await.unwrap(), Ok("skipped"));
    assert_took(began, 5.0);
    sleep(secs(1.0)).await;
    assert_eq!(store.end().0, Some(Outcome::Stalled));
    sleep(secs(60.0)).await;
    assert!(a.election.is_leader() && a.election.is_alive());
}

#[tokio::test(start_paused = true)]
async fn a_reconcile_that_cannot_be_cancelled_fails_its_replica_and_a_standby_takes_over() {
    let store = Store::new();
    let a = Replica::start(store.elector(15).watchdog(secs(5.0)).unwrap(), 0.0).await;
    let b = Replica::start(store.elector(15), 0.0).await;
    // As on a blocked thread, this is neither polled nor dropped.
    let _blocked = a.election.gate(|(), ()| pending::<Result<(), ()>>(), ())((), ());
    sleep(secs(25.0)).await;
    assert!(b.election.is_leader() && !a.election.is_alive());
    assert!(matches!(a.task.await.unwrap(), Err(ControllerError::Blocked)));
}

#[tokio::test(start_paused = true)]
async fn a_controller_that_ends_or_panics_is_an_error_and_frees_the_lock() {
    for (panics, error, cause) in [
        (false, "has ended", "the controller has ended"),
        (true, "secret", "panicked"),
    ] {
        let store = Store::new();
        let election = store.elector(15).campaign("orders").unwrap();
        let controller = || sleep(secs(1.0)).map(|()| assert!(!panics, "secret"));
        let ended = election.run_until_shutdown(controller).await;
        assert!(ended.unwrap_err().to_string().contains(error));
        assert_eq!(store.end(), (Some(Outcome::Failed), Some(cause.to_owned())));
        assert!(!election.is_ready() && !election.is_alive());
    }
}

#[tokio::test(start_paused = true)]
async fn a_shutdown_does_not_wait_for_a_controller_that_has_no_reconciles() {
    let store = Store::new();
    let began = Instant::now();
    let election = store.elector(15).campaign("orders").unwrap();
    let signal = sleep(secs(1.0)).map(Ok);
    election.run_until(signal, pending(), pending).await.unwrap();
    assert_took(began, 1.0);
    assert_eq!(store.end().0, Some(Outcome::Stopped));
}

#[tokio::test(start_paused = true)]
async fn a_second_ctrl_c_cancels_the_reconciles() {
    let store = Store::new();
    let began = Instant::now();
    let election = store.elector(15).campaign("orders").unwrap();
    let [first, second] = [1.0, 3.0].map(|at| sleep(secs(at)).map(Ok));
    let controller = || election.if_leader(pending::<()>).map(drop);
    election
        .clone()
        .run_until(first, second, controller)
        .await
        .unwrap();
    assert_took(began, 3.0);
    assert_eq!(store.end().0, Some(Outcome::Stopped));
}

#[tokio::test(start_paused = true)]
async fn a_controller_may_see_the_signal_first() {
    let election = Store::new().elector(15).campaign("orders").unwrap();
    let signal = CancellationToken::new();
    let late = signal.cancelled().then(|()| sleep(secs(0.1)));
    let running = election.run_until(late.map(Ok), pending(), || async { signal.cancel() });
    running.await.unwrap();
}

#[tokio::test(start_paused = true)]
async fn a_replica_whose_controller_is_dropped_resigns() {
    let store = Store::new();
    let a = Replica::start(store.elector(15), 0.0).await;
    let b = Replica::start(store.elector(15), 0.0).await;
    drop(a.election.run_until_shutdown(pending));
    sleep(secs(2.0)).await;
    assert!(b.election.is_leader() && !a.election.is_ready());
}
