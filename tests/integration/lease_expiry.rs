//! A takeover does not happen before the lock has expired, but soon after.

use std::time::{Duration, Instant, SystemTime};

use leasewarden::{LeaseLockService, LockService, lock::ManualClock};
use serde_json::json;

use crate::support::{Namespace, eventually, granted, granted_at_last, refused_by, renew, secs, stream};

#[tokio::test]
async fn an_expired_lock_is_taken_over_and_never_before_the_ttl() {
    let ns = Namespace::new("expiry").await;
    let (a, b) = (ns.locks(), ns.locks());
    let begun = Instant::now();
    let first = granted(&a, "orders", "a", secs(2)).await;
    let second = granted_at_last(&b, "orders", "b", secs(600)).await;
    assert!(begun.elapsed() >= Duration::from_secs(2), "{:?}", begun.elapsed());
    assert!(a.clock().now() >= first.valid_until, "two leaders");
    assert!(second.token > first.token);
    assert_eq!(refused_by(&a, "orders", "a", secs(2)).await, "b");
}

#[tokio::test]
async fn scenario_06_a_standby_with_a_shorter_ttl_waits_for_the_leaders_ttl() {
    let ns = Namespace::new("own-ttl").await;
    let (a, b) = (ns.locks(), ns.locks());
    granted(&a, "orders", "a", secs(60)).await;
    for _ in 0..20 {
        assert_eq!(refused_by(&b, "orders", "b", secs(1)).await, "a");
        tokio::time::sleep(Duration::from_millis(100)).await;
    }
}

#[tokio::test]
async fn scenario_05_a_standby_with_a_wrong_clock_does_not_take_over_early() {
    let ns = Namespace::new("clock").await;
    granted(&ns.locks(), "orders", "a", secs(600)).await;
    for offset in [60, 3600].map(Duration::from_secs) {
        for wall in [SystemTime::now() + offset, SystemTime::now() - offset] {
            let clock = ManualClock::new();
            clock.set_wall(wall);
            let builder = LeaseLockService::builder(ns.config.clone()).namespace(ns.name());
            let b = builder.clock(clock).build().unwrap();
            assert_eq!(refused_by(&b, "orders", "b", secs(1)).await, "a");
        }
    }
}

#[tokio::test]
async fn the_state_of_an_expired_lock_is_empty_and_its_record_is_not() {
    let ns = Namespace::new("state").await;
    let (a, reader) = (ns.locks(), ns.locks());
    granted(&a, "orders", "a", secs(1)).await;
    eventually("the state is empty", || async {
        let state = reader.lock_state(&stream("orders")).await.unwrap();
        state.is_none().then_some(())
    })
    .await;
    let record = reader.record(&stream("orders")).await.unwrap().unwrap();
    assert!(record.expired);
    assert_eq!(record.holder, "a");
}

#[tokio::test]
async fn scenario_14_contenders_wait_for_a_wiped_holder_but_not_after_a_release() {
    let ns = Namespace::new("wiped").await;
    let (a, b) = (ns.locks(), ns.locks());
    granted(&a, "orders", "a", secs(60)).await;
    // Wiped by a tool that did not hold it.
    ns.patch("orders", json!({"spec": {"holderIdentity": ""}})).await;
    assert_eq!(refused_by(&b, "orders", "b", secs(60)).await, "a");
    renew(&a, "orders", "a", secs(60)).await.unwrap();
    assert_eq!(ns.lease("orders").await["spec"]["holderIdentity"], "a");
    // Freed by the tool that held it.
    for (name, spec) in [
        (
            "empty",
            json!({"holderIdentity": "", "leaseDurationSeconds": 600}),
        ),
        ("absent", json!({"leaseDurationSeconds": 600})),
        ("no-spec", json!(null)),
    ] {
        ns.create(name, json!({}), spec).await;
        granted(&b, name, "b", secs(60)).await;
    }
}

#[tokio::test]
async fn after_a_deletion_contenders_wait_until_the_holder_has_stopped() {
    let ns = Namespace::new("deleted-holder").await;
    let (a, b) = (ns.locks(), ns.locks());
    let first = granted(&a, "orders", "a", secs(5)).await;
    assert_eq!(refused_by(&b, "orders", "b", secs(5)).await, "a");
    ns.delete("orders").await;
    // `a` may not know about the deletion.
    granted_at_last(&b, "orders", "b", secs(5)).await;
    assert!(a.clock().now() >= first.valid_until, "two leaders");
}

mod long {
    use super::*;

    #[tokio::test]
    async fn a_new_process_takes_the_lease_of_a_long_dead_holder_at_once() {
        let ns = Namespace::new("server-time").await;
        granted(&ns.locks(), "orders", "dead", secs(1)).await;
        // Wait for the TTL, plus the allowance for API servers whose clocks differ, plus rounding.
        tokio::time::sleep(Duration::from_secs(1 + 6 + 2)).await;
        // A process that has never seen the Lease asks once.
        granted(&ns.locks(), "orders", "b", secs(60)).await;
    }
}
