//! Cases from clusters. `case_c1_…` is in `slow.rs`, and `case_c3_…` in `renewing.rs`.

use serde_json::json;

use crate::{
    log,
    support::{Replica, STEADY_TTL, World},
};

#[tokio::test]
async fn case_c2_a_lease_held_for_68_years_by_nobody_is_free_soon_after_it_is_deleted_or_shortened() {
    let world = World::new("forever").await;
    let mut standbys = Vec::new();
    for name in ["deleted", "shortened", "ours"] {
        let spec = json!({
            "holderIdentity": "nobody", "leaseDurationSeconds": i32::MAX, "leaseTransitions": 9,
            "renewTime": "2026-01-01T00:00:00.000000Z",
        });
        if name == "ours" {
            // This Lease has our annotations.
            Replica::of(name, world.locks(), "a", 3)
                .leads()
                .await
                .release()
                .await;
            world.patch(name, json!({ "spec": spec })).await;
        } else {
            world.create(name, json!({}), spec).await;
        }
        standbys.push(Replica::of(name, world.locks(), "a", 3).stands_by().await);
    }
    world.delete("deleted").await;
    world.delete("ours").await;
    world
        .patch("shortened", json!({"spec": {"leaseDurationSeconds": 2}}))
        .await;
    for standby in standbys {
        drop(standby.leads().await);
    }
}

#[tokio::test]
async fn case_c4_a_standby_logs_once_who_holds_the_lock_and_since_when() {
    log::begin();
    let (world, stream) = (World::new("unrelated").await, "shared-by-two-programs");
    let leader = Replica::of(stream, world.locks(), "another-program", STEADY_TTL);
    let _leadership = leader.leads().await;
    let _standby = Replica::of(stream, world.locks(), "b", STEADY_TTL)
        .stands_by()
        .await;
    leader.renews(4).await;
    let said = log::lines(&["standing by", stream, "held by another-program_", " since 20"]);
    assert_eq!(said.len(), 1, "{said:?}");
}
