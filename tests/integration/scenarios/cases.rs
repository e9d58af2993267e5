//! Cases from clusters. `case_c1_…` is in `slow.rs`, and `case_c3_…` in `renewing.rs`.

use leasewarden_harness::log;
use serde_json::json;

use crate::support::{Namespace, Replica, STEADY_TTL};

#[tokio::test]
async fn case_c2_a_lease_held_for_68_years_by_nobody_is_free_soon_after_it_is_deleted_or_shortened() {
    let ns = Namespace::new("forever").await;
    let mut standbys = Vec::new();
    for name in ["deleted", "shortened", "ours"] {
        let spec = json!({
            "holderIdentity": "nobody", "leaseDurationSeconds": i32::MAX, "leaseTransitions": 9,
            "renewTime": "2026-01-01T00:00:00.000000Z",
        });
        if name == "ours" {
            // This Lease has our annotations.
            Replica::of(name, ns.locks(), "a", 3)
                .leads()
                .await
                .release()
                .await;
            ns.patch(name, json!({ "spec": spec })).await;
        } else {
            ns.create(name, json!({}), spec).await;
        }
        standbys.push(Replica::of(name, ns.locks(), "a", 3).stands_by().await);
    }
    ns.delete("deleted").await;
    ns.delete("ours").await;
    ns.patch("shortened", json!({"spec": {"leaseDurationSeconds": 2}}))
        .await;
    for standby in standbys {
        drop(standby.leads().await);
    }
}

#[tokio::test]
async fn case_c4_a_standby_logs_once_who_holds_the_lock_and_since_when() {
    log::begin();
    let (ns, stream) = (Namespace::new("unrelated").await, "shared-by-two-programs");
    let leader = Replica::of(stream, ns.locks(), "another-program", STEADY_TTL);
    let _leadership = leader.leads().await;
    let _standby = Replica::of(stream, ns.locks(), "b", STEADY_TTL).stands_by().await;
    leader.renews(4).await;
    let said = log::lines(&["standing by", stream, "held by another-program_", " since 20"]);
    assert_eq!(said.len(), 1, "{said:?}");
}
