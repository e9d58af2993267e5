//! Leaderships that another tool ends, and late writes of former leaders.

use std::sync::Arc;

use leasewarden::{LeaderElector, LockError, election::ElectionEvent, lock::Operation};
use leasewarden_faultproxy::{Fault, FaultProxy, Match, Rule};
use serde_json::json;

use crate::support::{LIMIT, LOCKS, Namespace, Replica, STEADY_TTL, eventually, is_conflict};

/// A proxy that holds the watches of locks, so a replica behind it learns about Leases only from replies.
fn without_news(ns: &Namespace) -> (FaultProxy, Rule) {
    let proxy = ns.proxy();
    let watches = proxy.rule(Match::watch(LOCKS), Fault::Hold);
    (proxy, watches)
}

/// Another elector takes the Lease, as client-go's does: it leaves our annotations as they are.
async fn taken_by(ns: &Namespace, who: &str) {
    let lease = ns.lease("orders").await;
    let transitions = lease["spec"]["leaseTransitions"].as_i64().unwrap() + 1;
    let now = "2026-01-01T00:00:00.000000Z";
    let spec = json!({
        "holderIdentity": who, "leaseTransitions": transitions, "leaseDurationSeconds": 15,
        "acquireTime": now, "renewTime": now,
    });
    ns.patch("orders", json!({ "spec": spec })).await;
}

/// The same elector releases the Lease, as client-go's does.
async fn released_by_that_tool(ns: &Namespace) {
    let spec = json!({ "holderIdentity": "", "leaseDurationSeconds": 1, "renewTime": "2026-01-01T00:00:01.000000Z" });
    ns.patch("orders", json!({ "spec": spec })).await;
}

#[tokio::test]
async fn scenario_01_a_release_after_a_conflict_frees_only_its_own_lock() {
    for taken in [false, true] {
        let ns = Namespace::new("conflict").await;
        let (proxy, watches) = without_news(&ns);
        let leadership = Replica::new(ns.locks_behind(&proxy), "a", 600).leads().await;
        watches.wait_fired(1, LIMIT).await.unwrap();
        if taken {
            taken_by(&ns, "b").await;
        } else {
            ns.patch("orders", json!({"metadata": {"labels": {"team": "blue"}}}))
                .await;
        }
        let before = ns.lease("orders").await;
        leadership.release().await;
        assert_eq!(proxy.count(is_conflict), 1, "the release met a conflict");
        if taken {
            assert_eq!(
                ns.lease("orders").await,
                before,
                "the winner's Lease is untouched"
            );
        } else {
            assert!(ns.is_free("orders").await);
        }
    }
}

#[tokio::test]
async fn scenario_02_a_leader_that_loses_the_lock_and_gets_it_back_has_a_new_token() {
    for hears in [true, false] {
        let ns = Namespace::new("regains").await;
        let (proxy, _watches) = without_news(&ns);
        // There is no watch, so the replica notices the loss with its next renewal.
        let (locks, ttl) = if hears {
            (ns.locks(), 30)
        } else {
            (ns.locks_behind(&proxy), STEADY_TTL)
        };
        let replica = Replica::new(locks, "a", ttl);
        let first = replica.leads().await;
        taken_by(&ns, "b").await;
        if hears {
            let lost = first.lost().await;
            assert!(
                matches!(&lost.reason, LockError::Held { holder, .. } if holder == "b"),
                "{lost}"
            );
        }
        released_by_that_tool(&ns).await;
        let lost = first.lost().await;
        assert!(lost.reason.is_definite(), "{lost}");
        drop(replica.competes().succeeds(&first).await);
    }
}

#[tokio::test]
async fn scenario_18_a_standby_that_gives_up_frees_nothing_and_gets_no_event() {
    let ns = Namespace::new("gives-up").await;
    let leadership = Replica::new(ns.locks(), "a", 600).leads().await;
    let locks = Arc::new(ns.locks());
    let mut replica = Replica::new(Arc::clone(&locks), "b", 600);
    replica.stands_by().await.give_up();
    // From now on, only the task that has competed has the lock service.
    replica.elector = LeaderElector::new(ns.locks());
    eventually("it has ended", async || Arc::strong_count(&locks) == 1).await;
    let is_request = |event: &ElectionEvent| {
        matches!(
            event,
            ElectionEvent::Request {
                operation: Operation::Acquire,
                ..
            }
        )
    };
    assert!(replica.events().iter().all(is_request), "{:?}", replica.events());
    assert_eq!(
        ns.lease("orders").await["spec"]["holderIdentity"],
        leadership.instance()
    );
}

mod long {
    use super::*;

    #[tokio::test]
    async fn scenario_17_late_renewals_of_a_former_leader_do_not_change_the_lease() {
        let ns = Namespace::new("deposed").await;
        let proxy = ns.proxy();
        let deposed = Replica::new(ns.locks_behind(&proxy), "a", STEADY_TTL)
            .leads()
            .await;
        let held = proxy.rule(Match::put(ns.path("orders")), Fault::Hold);
        held.wait_fired(1, LIMIT).await.unwrap();
        let winner = Replica::new(ns.locks(), "b", 600)
            .competes()
            .succeeds(&deposed)
            .await;
        held.remove();
        let (late, before) = (held.fired(), ns.lease("orders").await);
        held.release();
        eventually("the late renewals were refused", async || {
            proxy.count(is_conflict) as u64 >= late
        })
        .await;
        assert_eq!(ns.lease("orders").await, before);
        assert!(winner.is_valid());
    }
}
