use std::{
    future::pending,
    sync::atomic::{AtomicUsize, Ordering::Relaxed},
    time::Duration,
};

use async_trait::async_trait;
use futures_util::FutureExt;
use tokio::time::timeout;

use super::*;
use crate::{
    InstanceId, LockService, Ttl,
    election::{WorkEnd, simulation::seeded_locks},
    lock::{Grant, LockError, LockState},
};

const LIMIT: Duration = Duration::from_secs(60);

fn coordinator(ttl: u64) -> LeaderElectionCoordinator {
    let ttl = Ttl::new(Duration::from_millis(ttl)).unwrap();
    LeaderElectionCoordinator::new(LeaderElector::new(seeded_locks()).ttl(ttl))
}

#[tokio::test(start_paused = true)]
async fn work_that_panics_before_its_future_exists_is_started_again() {
    let coordinator = coordinator(3000);
    let (starts, mut seen) = watch::channel(0);
    let work = move |_| {
        starts.send_modify(|times| *times += 1);
        assert!(*starts.borrow() > 1, "on purpose");
        pending()
    };
    coordinator.register_and_start("orders", work);
    let again = timeout(LIMIT, seen.wait_for(|times| *times == 2)).await;
    again.expect("it starts again").unwrap();
    let end = coordinator.status("orders").unwrap().last_end;
    assert_eq!(end, Some(WorkEnd::Panicked("on purpose".to_owned())));
}

#[tokio::test(start_paused = true)]
async fn a_restart_whose_future_is_dropped_still_starts_the_stream_again() {
    let coordinator = coordinator(15_000);
    let (starts, mut seen) = watch::channel(0);
    let work = move |leadership: Leadership| {
        starts.send_modify(|times| *times += 1);
        async move { leadership.stop_requested().await }
    };
    coordinator.register_and_start("orders", work);
    seen.wait_for(|times| *times == 1).await.unwrap();
    // Poll it once, and drop it. The stream cannot stop in between, because its task needs this thread.
    assert!(coordinator.restart("orders").now_or_never().is_none());
    let again = timeout(LIMIT, seen.wait_for(|times| *times == 2)).await;
    again.expect("it starts again").unwrap();
}

/// Counts its acquisitions, and panics in each.
struct Panics(Arc<AtomicUsize>);

#[async_trait]
impl LockService for Panics {
    async fn try_acquire(&self, _: &StreamName, _: &InstanceId, _: Ttl) -> Result<Grant, LockError> {
        self.0.fetch_add(1, Relaxed);
        panic!("on purpose")
    }

    async fn renew(&self, _: &StreamName, _: &InstanceId, _: Ttl) -> Result<Grant, LockError> {
        unreachable!("nothing was granted")
    }

    async fn release(&self, _: &StreamName, _: &InstanceId) -> Result<(), LockError> {
        Ok(())
    }

    async fn record(&self, _: &StreamName) -> Result<Option<LockState>, LockError> {
        Ok(None)
    }
}

#[tokio::test]
async fn a_lock_service_that_panics_is_not_called_again_without_a_pause() {
    let calls = Arc::<AtomicUsize>::default();
    let locks = Panics(Arc::clone(&calls));
    let elector = LeaderElector::new(locks).ttl(Ttl::from_secs(3600).unwrap());
    let coordinator = LeaderElectionCoordinator::new(elector);
    coordinator.register_and_start("orders", |_| pending());
    let mut status = coordinator.watch("orders").unwrap();
    let problem = timeout(LIMIT, status.wait_for(|status| status.problem.is_some())).await;
    drop(problem.expect("the status shows it").unwrap());
    tokio::time::sleep(Duration::from_millis(300)).await;
    assert_eq!(calls.load(Relaxed), 1);
    // The backoff does not delay a stop.
    timeout(LIMIT, coordinator.stop("orders"))
        .await
        .expect("it stops")
        .unwrap();
}

#[tokio::test(start_paused = true)]
async fn a_restart_without_a_runtime_does_not_stop_the_stream() {
    let coordinator = coordinator(15_000);
    coordinator.register_and_start("orders", |_| pending());
    let restarted = std::thread::scope(|scope| {
        let thread = scope.spawn(|| coordinator.restart("orders").now_or_never());
        thread.join().unwrap()
    });
    assert_eq!(restarted, Some(Err(CoordinatorError::NoRuntime)));
    let run = coordinator.streams().entry("orders").unwrap().run.clone();
    assert!(run.unwrap().is_active());
}

/// Waits until both streams of [`leading`] have this role.
async fn both_are(role: Role, coordinator: &LeaderElectionCoordinator) {
    for stream in ["first", "second"] {
        let mut status = coordinator.watch(stream).unwrap();
        let reached = timeout(LIMIT, status.wait_for(|status| status.role == role)).await;
        drop(reached.expect("it gets this role").unwrap());
    }
}

/// Starts two streams with this work, and waits until both lead.
async fn leading<F>(
    work: impl Fn(Arc<LeaderElectionCoordinator>, Leadership) -> F + Clone + Send + Sync + 'static,
) -> Arc<LeaderElectionCoordinator>
where
    F: Future<Output = ()> + Send + 'static,
{
    let coordinator = Arc::new(coordinator(600_000));
    for stream in ["first", "second"] {
        let work = work.clone();
        let shared = Arc::downgrade(&coordinator);
        let work = move |leadership| work(shared.upgrade().unwrap(), leadership);
        coordinator
            .register(stream, DeploymentMode::SingleLeader, work)
            .unwrap();
    }
    coordinator.start_all().unwrap();
    both_are(Role::Leader, &coordinator).await;
    coordinator
}

#[tokio::test(start_paused = true)]
async fn a_stream_keeps_its_leader_until_the_one_before_it_is_released() {
    let (sender, seen) = watch::channel(None);
    let coordinator = leading(move |coordinator, leadership| {
        let sender = sender.clone();
        async move {
            leadership.stop_requested().await;
            if leadership.stream().as_str() == "second" {
                sender.send_replace(Some(coordinator.leader("first").await));
            }
        }
    })
    .await;
    // `second` is asked to stop after half a minute, or as soon as `first` has stopped.
    coordinator.shutdown(LIMIT * 100).await.unwrap();
    assert_eq!(*seen.borrow(), Some(Ok(None)));
}

#[tokio::test(start_paused = true)]
async fn work_that_ends_slowly_does_not_keep_other_streams_from_stopping() {
    let (sender, seen) = watch::channel(false);
    let coordinator = leading(move |_, leadership| {
        let sender = sender.clone();
        let mut seen = seen.clone();
        async move {
            leadership.stop_requested().await;
            if leadership.stream().as_str() == "second" {
                sender.send_replace(true);
            }
            seen.wait_for(|stops| *stops).await.unwrap();
        }
    })
    .await;
    coordinator.shutdown(LIMIT / 3).await.unwrap();
}

#[tokio::test(start_paused = true)]
async fn a_shutdown_whose_future_is_dropped_still_stops_all_streams() {
    let coordinator = leading(|_, leadership| async move { leadership.stop_requested().await }).await;
    assert!(coordinator.shutdown(LIMIT).now_or_never().is_none());
    both_are(Role::Stopped, &coordinator).await;
}

#[tokio::test(start_paused = true)]
async fn a_stream_that_restarts_during_a_shutdown_does_not_work_again() {
    let (end, ended) = watch::channel(false);
    let starts = Arc::<AtomicUsize>::default();
    let counter = Arc::clone(&starts);
    let coordinator = leading(move |_, leadership| {
        let end = end.clone();
        let mut ended = ended.clone();
        let counter = Arc::clone(&counter);
        async move {
            counter.fetch_add(1, Relaxed);
            leadership.stop_requested().await;
            if leadership.stream().as_str() == "first" {
                end.send_replace(true);
                // Long enough for `second` to start its work again, if it did.
                tokio::time::sleep(Duration::from_millis(300)).await;
            }
            ended.wait_for(|ended| *ended).await.unwrap();
        }
    })
    .await;
    assert!(coordinator.restart("second").now_or_never().is_none());
    coordinator.shutdown(LIMIT * 100).await.unwrap();
    assert_eq!(starts.load(Relaxed), 2, "once for each stream");
}
