use std::{sync::mpsc, time::Duration};

use tokio::time::{Instant, sleep, timeout};

use crate::{
    InstanceId, LeaderElector, StreamName, Ttl,
    election::{
        ElectionEvent,
        schedule::retry_after,
        simulation::{Outage, Store, secs, seeded_locks},
    },
    lock::{InMemoryLockService, LockService, ManualClock, NoopLockService, Operation},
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
    let locks = seeded_locks();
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
    let lost = timeout(Duration::from_secs(60), leadership.lost()).await;
    lost.expect("it ends");
}

// Fast retries can keep an overloaded API server from ever recovering.
#[test]
fn a_leader_sends_at_most_ten_requests_per_ttl_while_all_fail() {
    for seconds in [1, 15] {
        let ttl = Ttl::from_secs(seconds).unwrap();
        let pauses = (1..=10).map(|failures| retry_after(ttl, failures));
        assert!(pauses.sum::<Duration>() > ttl.as_duration(), "{ttl}");
    }
}

#[tokio::test(start_paused = true)]
async fn a_release_without_a_reply_ends_when_the_lock_has_expired() {
    for outage in Outage::ALL {
        let store = Store::new();
        let began = Instant::now();
        let leadership = store.elector(15).lead("orders").await.unwrap();
        store.fail(outage, 600.0);
        leadership.release().await;
        assert!((secs(15.0)..secs(18.0)).contains(&began.elapsed()), "{outage:?}");
    }
}

#[tokio::test(start_paused = true)]
async fn a_minimum_hold_without_a_reply_is_neither_waited_for_nor_undone() {
    let store = Store::new();
    let began = Instant::now();
    let leadership = store
        .elector(15)
        .min_hold(Duration::MAX)
        .lead("orders")
        .await
        .unwrap();
    store.fail(Outage::Fails, 600.0);
    leadership.release().await;
    assert!(began.elapsed() < secs(18.0));
    // An unanswered renewal may have saved the hold, and a release would undo it.
    assert!(!store.has_got(Operation::Release));
}

#[tokio::test(start_paused = true)]
async fn a_minimum_hold_does_not_apply_if_the_caller_gave_up_before_it_got_the_leadership() {
    let locks = seeded_locks();
    locks.fail_requests(true);
    let elector = LeaderElector::new(locks.clone());
    let stream = StreamName::new("orders").unwrap();
    let holding = elector.clone().min_hold(Duration::from_secs(3600));
    let mut call = Box::pin(holding.lead("orders"));
    assert!(futures_util::poll!(&mut call).is_pending());
    locks.fail_requests(false);
    sleep(Duration::from_secs(1)).await; // now the Leadership is on its way
    assert!(locks.record(&stream).await.unwrap().is_some());
    drop(call);
    let next = timeout(Duration::from_secs(60), elector.lead("orders")).await;
    drop(next.expect("the lock is free").unwrap());
}

#[tokio::test(start_paused = true)]
async fn the_locks_for_tests_need_none_of_a_tests_paused_time() {
    let began = Instant::now();
    for elector in [
        LeaderElector::new(seeded_locks()),
        LeaderElector::new(InMemoryLockService::with_clock(ManualClock::new())),
        LeaderElector::new(NoopLockService),
    ] {
        for _ in 0..20 {
            let once = async { elector.lead("orders").await.unwrap().release().await };
            timeout(secs(1.0), once).await.unwrap();
        }
    }
    assert_eq!(began.elapsed(), Duration::ZERO);
}

#[test]
fn an_empty_name_is_refused() {
    assert!(LeaderElector::new(seeded_locks()).name("").is_err());
}

#[tokio::test(start_paused = true)]
async fn each_change_of_the_lock_is_a_request_with_all_hints() {
    let store = Store::new();
    let elector = store.elector(15).grace_period(secs(1.0)).crash_takeover(true);
    let leadership = elector.lead("orders").await.unwrap();
    sleep(secs(6.0)).await;
    leadership.release().await;
    let operations = [Operation::Acquire, Operation::Renew, Operation::Release];
    assert_eq!(
        store.state().hints,
        operations.map(|operation| (operation, secs(1.0), true))
    );
}
