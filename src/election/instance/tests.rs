use std::{
    sync::{Arc, mpsc},
    time::Duration,
};

use async_trait::async_trait;
use tokio::sync::watch;

use crate::{
    InstanceId, LeaderElector, StreamName, Ttl,
    election::{ElectionEvent, schedule::retry_after},
    lock::{
        Clock, Grant, InMemoryLockService, LockError, LockRequest, LockService, LockState, ManualClock,
        Operation,
    },
};

#[tokio::test]
async fn a_leadership_that_expired_is_never_reported_as_released() {
    for _ in 0..50 {
        let clock = ManualClock::new();
        let locks = InMemoryLockService::with_clock(clock.clone());
        let (report, reported) = mpsc::channel();
        let elector = LeaderElector::new(locks.clone()).on_event(move |event| {
            if matches!(event, ElectionEvent::Lost(_) | ElectionEvent::Released { .. }) {
                let _ = report.send(event.clone());
            }
        });
        let leadership = elector.lead("orders").await.unwrap();
        locks.fail_requests(true);
        clock.advance(Duration::from_secs(15));
        // Do what real work does: stop, and drop the Leadership at once.
        leadership.lost().await;
        drop(leadership);
        let event = reported.recv_timeout(Duration::from_secs(60)).unwrap();
        assert!(matches!(event, ElectionEvent::Lost(_)), "{event:?}");
    }
}

#[tokio::test(start_paused = true)]
async fn a_leadership_does_not_go_on_under_the_token_of_another() {
    let locks = InMemoryLockService::new();
    let ttl = Ttl::from_secs(1).unwrap();
    let leadership = LeaderElector::new(locks.clone())
        .ttl(ttl)
        .lead("orders")
        .await
        .unwrap();
    let id = InstanceId::new(leadership.instance()).unwrap();
    let stream = StreamName::new("orders").unwrap();
    let other = locks
        .peer()
        .try_acquire(&stream, &id, Ttl::DEFAULT)
        .await
        .unwrap();
    assert!(other.token > leadership.token());
    let lost = tokio::time::timeout(Duration::from_secs(60), leadership.lost()).await;
    lost.expect("it ends");
}

// A test with random faults found this: the repetitions kept a busy API server so busy that it never answered again.
#[test]
fn a_leader_sends_at_most_ten_requests_per_ttl_while_all_fail() {
    for seconds in [1, 15] {
        let ttl = Ttl::from_secs(seconds).unwrap();
        let pauses = (1..=10).map(|failures| retry_after(ttl, failures));
        assert!(pauses.sum::<Duration>() > ttl.as_duration(), "{ttl}");
    }
}

/// Counts the releases. Each fails after 14 s. A renewal for more than an hour is applied, but its reply is lost.
struct Unreachable(InMemoryLockService, watch::Sender<usize>);

#[async_trait]
impl LockService for Unreachable {
    async fn try_acquire(&self, stream: &StreamName, id: &InstanceId, ttl: Ttl) -> Result<Grant, LockError> {
        self.0.try_acquire(stream, id, ttl).await
    }

    async fn renew(&self, stream: &StreamName, id: &InstanceId, ttl: Ttl) -> Result<Grant, LockError> {
        let grant = self.0.renew(stream, id, ttl).await?;
        if ttl.as_duration() > Duration::from_secs(3600) {
            return Err(LockError::Unknown("no reply".to_owned()));
        }
        Ok(grant)
    }

    async fn release(&self, _: &StreamName, _: &InstanceId) -> Result<(), LockError> {
        let end = self.clock().now() + Duration::from_secs(14);
        self.1.send_modify(|releases| *releases += 1);
        self.clock().sleep_until(end).await;
        Err(LockError::Unknown("no reply".to_owned()))
    }

    async fn record(&self, stream: &StreamName) -> Result<Option<LockState>, LockError> {
        self.0.record(stream).await
    }

    fn clock(&self) -> &dyn Clock {
        self.0.clock()
    }
}

#[tokio::test]
async fn a_release_without_a_reply_ends_when_the_lock_has_expired() {
    let clock = ManualClock::new();
    let (count, mut releases) = watch::channel(0);
    let locks = Unreachable(InMemoryLockService::with_clock(clock.clone()), count);
    let leadership = LeaderElector::new(locks).lead("orders").await.unwrap();
    let end = tokio::spawn(leadership.release());
    releases.wait_for(|releases| *releases == 1).await.unwrap();
    clock.advance(Duration::from_secs(14));
    releases.wait_for(|releases| *releases == 2).await.unwrap();
    clock.advance(Duration::from_secs(1));
    let end = tokio::time::timeout(Duration::from_secs(60), end).await;
    end.expect("it ends").unwrap();
}

#[tokio::test(start_paused = true)]
async fn a_release_does_not_wait_for_the_minimum_hold_if_no_request_succeeds() {
    let locks = InMemoryLockService::new();
    let elector = LeaderElector::new(locks.clone())
        .ttl(Ttl::from_secs(3).unwrap())
        .min_hold(Duration::from_secs(3600));
    let leadership = elector.lead("orders").await.unwrap();
    locks.fail_requests(true);
    let released = tokio::time::timeout(Duration::from_secs(60), leadership.release()).await;
    released.expect("it gives up");
}

#[tokio::test(start_paused = true)]
async fn a_minimum_hold_is_not_undone_if_the_reply_to_its_renewal_is_lost() {
    let (count, releases) = watch::channel(0);
    let elector = LeaderElector::new(Unreachable(InMemoryLockService::new(), count))
        .ttl(Ttl::from_secs(3).unwrap())
        .min_hold(Duration::MAX);
    let leadership = elector.lead("orders").await.unwrap();
    let end = tokio::time::timeout(Duration::from_secs(60), leadership.release()).await;
    end.expect("it ends");
    assert_eq!(*releases.borrow(), 0, "the lock stays held");
}

#[tokio::test(start_paused = true)]
async fn a_minimum_hold_does_not_apply_if_the_caller_gave_up_before_it_got_the_leadership() {
    let locks = InMemoryLockService::new();
    locks.fail_requests(true);
    let elector = LeaderElector::new(locks.clone());
    let stream = StreamName::new("orders").unwrap();
    let holding = elector.clone().min_hold(Duration::from_secs(3600));
    let mut call = Box::pin(holding.lead("orders"));
    assert!(futures_util::poll!(&mut call).is_pending());
    locks.fail_requests(false);
    tokio::time::sleep(Duration::from_secs(1)).await; // now the Leadership is on its way
    assert!(locks.record(&stream).await.unwrap().is_some());
    drop(call);
    let next = tokio::time::timeout(Duration::from_secs(60), elector.lead("orders")).await;
    drop(next.expect("the lock is free").unwrap());
}

#[test]
fn an_empty_name_is_refused() {
    assert!(LeaderElector::new(InMemoryLockService::new()).name("").is_err());
}

/// A wrapper that passes requests on, and records their hints.
struct Recording(InMemoryLockService, mpsc::Sender<(Operation, Duration, bool)>);

#[async_trait]
impl LockService for Recording {
    async fn lock_request(&self, request: LockRequest<'_>) -> Result<Option<Grant>, LockError> {
        let _ = self
            .1
            .send((request.operation, request.grace_period, request.crash_takeover));
        self.0.lock_request(request).await
    }

    async fn try_acquire(&self, _: &StreamName, _: &InstanceId, _: Ttl) -> Result<Grant, LockError> {
        panic!("this acquisition has no hints")
    }

    async fn renew(&self, _: &StreamName, _: &InstanceId, _: Ttl) -> Result<Grant, LockError> {
        panic!("this renewal has no hints")
    }

    async fn release(&self, _: &StreamName, _: &InstanceId) -> Result<(), LockError> {
        panic!("this release has no hints")
    }

    async fn record(&self, stream: &StreamName) -> Result<Option<LockState>, LockError> {
        self.0.record(stream).await
    }

    fn clock(&self) -> &dyn Clock {
        self.0.clock()
    }
}

#[tokio::test]
async fn each_change_of_the_lock_is_a_request_with_all_hints() {
    let (clock, (record, recorded)) = (ManualClock::new(), mpsc::channel());
    let locks = Arc::new(Recording(InMemoryLockService::with_clock(clock.clone()), record));
    let grace_period = Duration::from_secs(1);
    let is_next = |operation| {
        let next = recorded.recv_timeout(Duration::from_secs(60));
        assert_eq!(next, Ok((operation, grace_period, true)));
    };
    let elector = LeaderElector::new(locks)
        .grace_period(grace_period)
        .crash_takeover(true);
    let leadership = elector.lead("orders").await.unwrap();
    is_next(Operation::Acquire);
    clock.advance(Duration::from_secs(6));
    is_next(Operation::Renew);
    leadership.release().await;
    is_next(Operation::Release);
}
