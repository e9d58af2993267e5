//! The content of the Lease after an acquisition, a renewal and a release.

use std::time::Duration;

use leasewarden::{
    LeaseLockService, LockError, LockService,
    lock::{ManualClock, NotHeld},
};
use leasewarden_controlplane::ControlPlane;
use serde_json::json;

use crate::support::{
    Namespace, acquire, eventually, granted, granted_at_last, refused_by, release, renew, secs, stream,
};

#[tokio::test]
async fn other_tools_can_read_an_acquired_lease() {
    let ns = Namespace::new("wire").await;
    let grant = granted(&ns.locks(), "orders", "host:app:1", secs(3600)).await;
    let lease = ns.lease("orders").await;
    let (meta, spec) = (&lease["metadata"], &lease["spec"]);
    assert_eq!(spec["holderIdentity"], "host:app:1");
    assert_eq!(spec["leaseDurationSeconds"], 3600);
    assert_eq!(spec["leaseTransitions"], 1);
    assert_eq!(spec["acquireTime"], spec["renewTime"]);
    assert_eq!(meta["labels"]["app.kubernetes.io/managed-by"], "leasewarden");
    assert_eq!(meta["labels"]["app.kubernetes.io/component"], "stream-lock");
    assert_eq!(meta["annotations"]["leasewarden.dev/stream"], "orders");
    assert_eq!(meta["annotations"]["leasewarden.dev/ttl-ms"], "3600000");
    assert_eq!(
        meta["annotations"]["leasewarden.dev/fencing-token"],
        grant.token.unwrap().to_string()
    );
    let term = meta["annotations"]["leasewarden.dev/term"].as_str().unwrap();
    assert!(term.contains("host:app:1"), "{term}");
}

#[tokio::test]
async fn a_renewal_changes_only_the_renew_time() {
    let ns = Namespace::new("renew").await;
    let locks = ns.locks();
    granted(&locks, "orders", "a", secs(3600)).await;
    let before = ns.lease("orders").await;
    renew(&locks, "orders", "a", secs(3600)).await.unwrap();
    let after = ns.lease("orders").await;
    assert_ne!(before["spec"]["renewTime"], after["spec"]["renewTime"]);
    let mut expected = before.clone();
    for path in [
        ["spec", "renewTime"],
        ["metadata", "resourceVersion"],
        ["metadata", "managedFields"],
    ] {
        expected[path[0]][path[1]] = after[path[0]][path[1]].clone();
    }
    assert_eq!(after, expected);
}

#[tokio::test]
async fn scenario_21_the_same_owner_acquires_again_and_keeps_time_transitions_and_token() {
    let ns = Namespace::new("again").await;
    let locks = ns.locks();
    let first = granted(&locks, "orders", "a", secs(3600)).await;
    let before = ns.lease("orders").await;
    let second = granted(&locks, "orders", "a", secs(3600)).await;
    let after = ns.lease("orders").await;
    assert_eq!(first.token, second.token);
    for field in ["acquireTime", "leaseTransitions"] {
        assert_eq!(before["spec"][field], after["spec"][field]);
    }
    assert!(second.valid_until > first.valid_until);
}

#[tokio::test]
async fn a_release_keeps_the_lease_and_the_next_holder_gets_a_higher_token() {
    let ns = Namespace::new("release").await;
    let (a, b) = (ns.locks(), ns.locks());
    let first = granted(&a, "orders", "a", secs(3600)).await;
    let uid = ns.lease("orders").await["metadata"]["uid"].clone();
    assert_eq!(refused_by(&b, "orders", "b", secs(3600)).await, "a");
    release(&a, "orders", "a").await;
    let free = ns.lease("orders").await;
    assert_eq!(free["spec"]["holderIdentity"], "");
    assert_eq!(free["spec"]["leaseDurationSeconds"], 1);
    assert!(
        free["metadata"]["annotations"]["leasewarden.dev/term"]
            .as_str()
            .unwrap()
            .contains(r#""released":true"#)
    );
    assert_eq!(b.lock_state(&stream("orders")).await.unwrap(), None);
    let second = granted(&b, "orders", "b", secs(3600)).await;
    assert!(second.token > first.token);
    assert_eq!(ns.lease("orders").await["metadata"]["uid"], uid);
    assert_eq!(ns.lease("orders").await["spec"]["leaseTransitions"], 2);
}

#[tokio::test]
async fn fields_of_others_in_a_lease_are_kept() {
    let ns = Namespace::new("foreign").await;
    let body = json!({"metadata": {"finalizers": ["example.com/keep"], "labels": {"team": "payments"}}});
    ns.create(
        "orders",
        json!({"team": "payments"}),
        json!({"leaseDurationSeconds": 7}),
    )
    .await;
    ns.patch("orders", body).await;
    let locks = ns.locks();
    granted(&locks, "orders", "a", secs(3600)).await;
    renew(&locks, "orders", "a", secs(3600)).await.unwrap();
    release(&locks, "orders", "a").await;
    let lease = ns.lease("orders").await;
    assert_eq!(lease["metadata"]["annotations"]["team"], "payments");
    assert_eq!(lease["metadata"]["labels"]["team"], "payments");
    assert_eq!(lease["metadata"]["finalizers"], json!(["example.com/keep"]));
    assert_eq!(
        lease["metadata"]["annotations"]["leasewarden.dev/stream"], "orders",
        "adopted"
    );
    assert_eq!(
        lease["metadata"]["labels"]["app.kubernetes.io/managed-by"],
        "leasewarden"
    );
    ns.patch("orders", json!({"metadata": {"finalizers": null}}))
        .await;
}

#[tokio::test]
async fn labels_that_somebody_removed_are_put_back_by_the_next_write() {
    let ns = Namespace::new("labels").await;
    let locks = ns.locks();
    granted(&locks, "orders", "a", secs(3600)).await;
    ns.patch("orders", json!({"metadata": {"labels": null}})).await;
    renew(&locks, "orders", "a", secs(3600)).await.unwrap();
    assert_eq!(
        ns.lease("orders").await["metadata"]["labels"]["app.kubernetes.io/component"],
        "stream-lock"
    );
}

#[tokio::test]
async fn scenario_25_two_renewals_within_a_millisecond_both_succeed() {
    let ns = Namespace::new("twice").await;
    // This clock stands still, so all calls have the same time.
    let builder = LeaseLockService::builder(ns.config.clone()).namespace(ns.name());
    let locks = builder.clock(ManualClock::new()).build().unwrap();
    granted(&locks, "orders", "a", secs(600)).await;
    for _ in 0..5 {
        let (one, two) = tokio::join!(
            renew(&locks, "orders", "a", secs(600)),
            acquire(&locks, "orders", "a", secs(600)),
        );
        assert!(one.is_ok() && two.is_ok(), "{one:?} {two:?}");
    }
}

#[tokio::test]
async fn a_deletion_ends_the_grant_and_the_next_token_is_higher() {
    let ns = Namespace::new("deleted").await;
    let (a, b) = (ns.locks(), ns.locks());
    let first = granted(&a, "orders", "a", secs(3600)).await;
    ns.delete("orders").await;
    let error = renew(&a, "orders", "a", secs(3600)).await.unwrap_err();
    assert_eq!(error, LockError::NotHeld(NotHeld::Deleted));
    // `b` never saw that `a` held the lock, so it may acquire it at once. The higher token protects the data.
    let second = granted(&b, "orders", "b", secs(3600)).await;
    assert!(second.token > first.token);
}

#[tokio::test]
async fn a_release_of_a_deleted_lease_does_not_create_it() {
    let ns = Namespace::new("no-create").await;
    let a = ns.locks();
    granted(&a, "orders", "a", secs(3600)).await;
    ns.delete("orders").await;
    release(&a, "orders", "a").await;
    assert_eq!(ns.lease_if_any("orders").await, None);
}

#[tokio::test]
async fn an_expired_lock_cannot_be_renewed_and_its_next_token_is_higher() {
    let ns = Namespace::new("revive").await;
    let locks = ns.locks();
    let first = granted(&locks, "orders", "a", secs(1)).await;
    eventually("it has expired", async || {
        locks.clock().now() >= first.valid_until
    })
    .await;
    let error = renew(&locks, "orders", "a", secs(3600)).await.unwrap_err();
    assert_eq!(error, LockError::NotHeld(NotHeld::Expired));
    let again = granted(&locks, "orders", "a", secs(3600)).await;
    assert!(again.token > first.token);
}

#[tokio::test]
async fn a_release_frees_the_lock_after_a_dropped_acquisition() {
    let ns = Namespace::new("dropped").await;
    let locks = ns.locks();
    for millis in 0..20 {
        // Drop the call before it sends anything, between its requests, or just before its answer arrives.
        let dropped = acquire(&locks, "orders", "a", secs(600));
        let _ = tokio::time::timeout(Duration::from_millis(millis), dropped).await;
        release(&locks, "orders", "a").await;
        granted_at_last(&locks, "orders", "b", secs(600)).await;
        release(&locks, "orders", "b").await;
    }
}

mod long {
    use super::*;

    mod own_cluster {
        use super::*;

        /// This needs a control plane of its own, because these fields exist only behind a feature gate. The client types of older
        /// Kubernetes versions do not have them.
        #[tokio::test]
        async fn fields_that_a_client_library_may_not_know_are_kept() {
            let plane = ControlPlane::builder()
                .without_controller_manager()
                .apiserver_arg("--feature-gates=CoordinatedLeaderElection=true")
                // The gate needs an API whose version differs between releases of Kubernetes.
                .apiserver_arg("--runtime-config=api/all=true")
                .start()
                .await
                .unwrap();
            let client = plane.client().unwrap();
            let uri = "/apis/coordination.k8s.io/v1/namespaces/default/leases";
            let body = json!({"metadata": {"name": "orders"}, "spec": {"strategy": "OldestEmulationVersion", "preferredHolder": "x"}});
            let post = http::Request::post(uri).header("content-type", "application/json");
            let created: serde_json::Value = client
                .request(post.body(serde_json::to_vec(&body).unwrap()).unwrap())
                .await
                .unwrap();
            assert_eq!(
                created["spec"]["strategy"], "OldestEmulationVersion",
                "the gate is on"
            );
            let locks = LeaseLockService::builder(plane.kube_config())
                .namespace("default")
                .build()
                .unwrap();
            granted(&locks, "orders", "a", secs(3600)).await;
            renew(&locks, "orders", "a", secs(3600)).await.unwrap();
            let get = http::Request::get(format!("{uri}/orders"))
                .body(Vec::new())
                .unwrap();
            let lease: serde_json::Value = client.request(get).await.unwrap();
            assert_eq!(lease["spec"]["strategy"], "OldestEmulationVersion");
            assert_eq!(lease["spec"]["preferredHolder"], "x");
            assert_eq!(lease["spec"]["holderIdentity"], "a");
            plane.stop().unwrap();
        }
    }
}
