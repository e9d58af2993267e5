//! Tests which statuses show an `expirationTime`.

use leasewarden::crd::StatusPolicy;

use super::*;

#[tokio::test]
async fn the_default_policy_is_for_objects_that_have_none() {
    let mut stage = Stage::empty("policy").await;
    let a = stage.instance("a");
    let mut full = spec("full");
    full.status_policy = Some(StatusPolicy::Full);
    stage.write_object("full", full).await;
    stage.start(&["--status-policy=TransitionsOnly"]);
    for stream in ["full", "plain"] {
        a.acquire(stream, HOUR).await;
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
async fn kubectl_shows_a_time_or_a_limit_for_each_held_lock_also_after_an_upgrade() {
    let mut stage = Stage::empty("expires").await;
    let a = stage.instance("a");
    let mut full = spec("full");
    full.status_policy = Some(StatusPolicy::Full);
    stage.write_object("full", full).await;
    stage.start(&["--status-policy=TransitionsOnly"]);
    a.acquire("plain", Duration::from_secs(630)).await;
    stage.holder_is("plain", Some("a")).await;
    let expires = async |stage: &Stage, name| {
        states::cell(
            &stage.kubectl(&["get", "csleaders", name]).await.success(),
            "EXPIRES",
        )
    };
    assert_eq!(expires(&stage, "plain").await, "within 10m30s");
    assert_eq!(expires(&stage, "full").await, "");

    stage.operator = None;
    let older = Patch::Merge(json!({"status": {"expires": null}}));
    stage
        .objects()
        .patch_status("plain", &PatchParams::default(), &older)
        .await
        .unwrap();
    stage.start(&["--status-policy=TransitionsOnly"]);
    stage.status("plain", |status| status.expires.is_some()).await;
    a.acquire("full", Duration::from_secs(630)).await;
    let time = stage.holder_is("full", Some("a")).await.expiration_time;
    assert_eq!(expires(&stage, "full").await, time.unwrap().0.to_string());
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
    stage.instance("a").acquire("orders", HOUR).await;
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
