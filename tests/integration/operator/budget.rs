//! Tests which statuses show an `expirationTime`.

use std::sync::Arc;

use kube::api::ListParams;
use leasewarden::crd::StatusPolicy;

use super::*;

const TTL: Duration = Duration::from_secs(9);

/// Leads the stream until dropped.
fn renewing(instance: Arc<Instance>, stream: String) -> Task {
    let (stream, ttl) = (StreamName::new(stream).unwrap(), Ttl::new(TTL).unwrap());
    Task(tokio::spawn(async move {
        loop {
            // Unlike a renewal, this also succeeds if it is too late.
            let answer = instance.locks.try_acquire(&stream, &instance.id, ttl).await;
            tokio::time::sleep(if answer.is_ok() { TTL / 3 } else { TTL / 300 }).await;
        }
    }))
}

#[tokio::test]
async fn only_as_many_expiries_are_shown_as_can_be_kept_in_the_future() {
    let mut stage = Stage::empty("budget").await;
    stage.start(&["--status-writes-per-second=1"]);
    let a = Arc::new(stage.instance("a"));
    let mut leaders = Vec::new();
    for stream in (0..12).map(|n| format!("s-{n}")) {
        leaders.push(renewing(Arc::clone(&a), stream.clone()));
        stage.holder_is(&stream, Some("a")).await;
    }
    let mut most = 0;
    for _ in 0..3 {
        let mut shown = 0;
        for object in stage.objects().list(&ListParams::default()).await.unwrap() {
            let expires = object.status.unwrap().expiration_time;
            if expires.is_some() {
                shown += 1;
                // None is left to grow old.
                stage
                    .status(&object.metadata.name.unwrap(), |s| s.expiration_time != expires)
                    .await;
            }
        }
        most = most.max(shown);
    }
    // Each needs a write for two thirds of a TTL. So six of them need one write per second. The operator counts only those that it has
    // already seen, so there may be a few more.
    assert!((1..=9).contains(&most), "{most}");
}

#[tokio::test]
async fn the_default_policy_is_for_objects_that_have_none() {
    let mut stage = Stage::empty("policy").await;
    let a = stage.instance("a");
    let mut full = spec("full");
    full.status_policy = Some(StatusPolicy::Full);
    stage.write_object("full", full).await;
    stage.start(&["--status-policy=TransitionsOnly"]);
    for stream in ["full", "plain"] {
        a.acquire(stream, LIMIT).await;
    }
    assert!(stage.holder_is("full", Some("a")).await.expiration_time.is_some());
    assert!(
        stage
            .holder_is("plain", Some("a"))
            .await
            .expiration_time
            .is_none()
    );
}

#[tokio::test]
async fn a_status_write_keeps_the_metadata_of_the_object() {
    let mut stage = Stage::empty("metadata").await;
    stage.write_object("orders", spec("orders")).await;
    let metadata = json!({"metadata": {
        "labels": {"team": "shop"}, "annotations": {"note": "x".repeat(10_000)}, "finalizers": ["example.org/keep"],
    }});
    let params = PatchParams::apply("somebody");
    stage
        .objects()
        .patch("orders", &params, &Patch::Merge(metadata))
        .await
        .unwrap();
    let before = stage.objects().get("orders").await.unwrap().metadata;
    stage.start(&[]);
    stage.instance("a").acquire("orders", LIMIT).await;
    stage.holder_is("orders", Some("a")).await;
    let after = stage.objects().get("orders").await.unwrap().metadata;
    assert_eq!(
        (after.labels, after.annotations, after.finalizers),
        (before.labels, before.annotations, before.finalizers)
    );
    let managers = |fields: &[k8s_openapi::apimachinery::pkg::apis::meta::v1::ManagedFieldsEntry]| {
        fields
            .iter()
            .filter_map(|f| f.manager.clone())
            .collect::<Vec<_>>()
    };
    let managed = managers(&after.managed_fields.unwrap());
    assert!(
        managed.contains(&"somebody".to_owned()) && managed.contains(&"leasewarden-operator".to_owned()),
        "{managed:?}"
    );
    stage
        .objects()
        .patch(
            "orders",
            &params,
            &Patch::Merge(json!({"metadata": {"finalizers": null}})),
        )
        .await
        .unwrap();
}
