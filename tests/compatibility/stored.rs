//! A Lease and a ChangeStreamLeader in the format of commit bb5ed98, the oldest one that must stay readable.

use k8s_openapi::api::coordination::v1::Lease;
use kube::api::{Patch, PatchParams, PostParams};
use leasewarden::crd::ChangeStreamLeaderStatus;
use serde_json::{Value, json};

use crate::{
    facts::{assert_kept, values},
    support::Stage,
};

/// Higher than any resourceVersion, so that a higher token can only come from reading this one.
const TOKEN: i64 = 9_000_000_000;

/// Creates the Lease that `a` holds, or has released.
async fn create_lease(stage: &Stage, is_released: bool) -> Lease {
    let mut term = json!({"id": "5f0c2a9e7b1d4c38a6e4d2b09c817f35", "holder": "a", "transitions": 4});
    if is_released {
        term["released"] = true.into();
    }
    let lease = json!({
        "metadata": {
            "name": "orders",
            "labels": {"app.kubernetes.io/managed-by": "leasewarden", "app.kubernetes.io/component": "stream-lock"},
            "annotations": {
                "leasewarden.dev/stream": "orders",
                "leasewarden.dev/ttl-ms": "3600000",
                "leasewarden.dev/fencing-token": TOKEN.to_string(),
                "leasewarden.dev/term": term.to_string(),
            },
        },
        "spec": {
            "holderIdentity": (!is_released).then_some("a"),
            "leaseDurationSeconds": 3600,
            "acquireTime": "2026-01-01T10:00:00.250000Z",
            "renewTime": "2026-01-01T10:20:00.250000Z",
            "leaseTransitions": 4,
        },
    });
    let lease = serde_json::from_value(lease).unwrap();
    stage
        .namespace()
        .api()
        .create(&PostParams::default(), &lease)
        .await
        .unwrap()
}

#[tokio::test]
async fn a_held_lease_keeps_its_leader_and_token() {
    let stage = Stage::today().await;
    create_lease(&stage, false).await;
    let status = json!({
        "holderIdentity": "a", "fencingToken": TOKEN, "acquireTime": "2026-01-01T10:00:00Z",
        "leaseDurationSeconds": 3600, "leaseTransitions": 4,
    });
    assert_kept(
        &values(&status),
        &values(&stage.output("status orders -o json").await.json()["status"]),
    );
    let server = stage.start("serve").await;
    let reply = server
        .request("/v1/streams/orders/acquire", r#"{"instance": "b"}"#)
        .await;
    assert_eq!(reply.status, 409, "{reply:?}");
}

#[tokio::test]
async fn the_next_leader_gets_a_higher_token_and_the_history_stays_as_it_is() {
    let stage = Stage::today().await;
    let objects = stage.install_crd().await;
    let lease = create_lease(&stage, true).await.metadata;
    let ends = [
        "Released",
        "Reacquired",
        "Expired",
        "TakenOver",
        "Wiped",
        "Deleted",
        "Unknown",
    ];
    let history = (0..).zip(ends).map(|(age, ended)| {
        let [from, to] = [10, 11].map(|hour| format!("2026-01-01T{:02}:00:00Z", hour - age));
        json!({"holderIdentity": "a", "fencingToken": TOKEN - age, "from": from, "to": to, "ended": ended})
    });
    let history: Value = history.collect();
    let object = json!({
        "apiVersion": "leasewarden.dev/v1beta1", "kind": "ChangeStreamLeader",
        "metadata": {"name": "orders", "labels": {"leasewarden.dev/discovered": "true"}},
        "spec": {"streamName": "orders", "leaseName": "orders"},
        "status": {
            "observedGeneration": 1, "leaseName": "orders", "leaseDurationSeconds": 3600, "leaseTransitions": 4,
            "leaseUid": lease.uid, "leaseResourceVersion": lease.resource_version, "history": history,
            "conditions": [{
                "type": "Held", "status": "False", "reason": "LeaseReleased", "message": "a released it.",
                "observedGeneration": 1, "lastTransitionTime": "2026-01-01T11:00:00Z",
            }],
        },
    });
    let in_rust: ChangeStreamLeaderStatus = serde_json::from_value(object["status"].clone()).unwrap();
    assert_eq!(json!(in_rust), object["status"]);
    let (params, patch) = (PatchParams::apply("older-operator"), Patch::Apply(&object));
    objects.patch("orders", &params, &patch).await.unwrap();
    objects.patch_status("orders", &params, &patch).await.unwrap();

    assert_eq!(
        stage.output("status orders -o json").await.json()["status"]["history"],
        history
    );
    let table = stage.output("history orders").await.success();
    assert!(table.contains("Reacquired"), "{table}");

    let operator = stage.operator().await;
    operator.metrics_with("operator_leader 1").await;
    let server = stage.start("serve").await;
    assert!(server.acquire("b").await > TOKEN);
    operator.metrics_with("holder=\"b\"").await;
    assert_eq!(
        objects.get("orders").await.unwrap().data["status"]["history"],
        history
    );
}
