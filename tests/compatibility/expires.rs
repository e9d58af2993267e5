//! The field `status.expires` of a ChangeStreamLeader, which 0.1.4 adds for the column EXPIRES.

use k8s_openapi::apiextensions_apiserver::pkg::apis::apiextensions::v1::CustomResourceDefinition;
use kube::{
    Api,
    api::{ApiResource, DynamicObject, Patch, PatchParams},
};
use leasewarden::crd::ChangeStreamLeader;
use leasewarden_controlplane::ControlPlane;
use leasewarden_harness::{LIMIT, Namespace, Release, Store, eventually, eventually_within};
use serde_json::Value;

use crate::{
    leases::{HOUR, PAUSE, Term, write},
    reading::answer_alike,
    support::Stage,
};

with_each_release!(operators_that_take_turns_leave_no_outdated_expiry);
with_each_release!(since "0.1.4": both_versions_store_the_same_words);
with_each_release!(before "0.1.4": with_an_older_crd_the_operator_works_and_fills_the_field_after_an_update);

/// The TTL with which `pause` writes a pause that has no end.
const ENDLESS: u64 = i32::MAX as u64;

/// Waits until the status of the stream names this holder.
async fn status(objects: &Api<DynamicObject>, stream: &str, holder: &str) -> Value {
    eventually((stream, holder), async || {
        let object = objects.get_opt(stream).await.unwrap();
        let status = object.map_or(Value::Null, |mut object| object.data["status"].take());
        if status["holderIdentity"] == holder {
            Ok(status)
        } else {
            Err(status)
        }
    })
    .await
}

/// Waits until the column shows the time of expiry.
async fn shows_time(objects: &Api<DynamicObject>, stream: &str, holder: &str) {
    eventually(("EXPIRES has the time", stream), async || {
        let status = status(objects, stream, holder).await;
        let is_shown = status["expires"].is_string() && status["expires"] == status["expirationTime"];
        is_shown.then_some(()).ok_or(status)
    })
    .await;
}

/// An upgrade, a rollback and another upgrade. The CRD stays, so it keeps the field if an older operator does not remove it.
async fn operators_that_take_turns_leave_no_outdated_expiry(release: &Release) {
    let stages = Stage::both(release, Store::kubernetes().await);
    let [released, today] = &stages;
    let objects = today.install_crd().await;
    write(today.namespace(), "orders", Term("a", 1).held(HOUR)).await;
    let operator = today.operator().await;
    shows_time(&objects, "orders", "a").await;
    drop(operator);
    let shown = released.output("status orders -o json").await.json();
    assert_eq!(shown["status"]["holderIdentity"], "a");

    write(today.namespace(), "orders", Term("b", 2).held(2 * HOUR)).await;
    let operator = released.operator().await;
    if release.is_at_least("0.1.4") {
        shows_time(&objects, "orders", "b").await;
        answer_alike(&stages, "status orders -o json").await;
    } else {
        assert_eq!(status(&objects, "orders", "b").await["expires"], Value::Null);
    }
    drop(operator);

    let _operator = today.operator().await;
    shows_time(&objects, "orders", "b").await;
}

async fn both_versions_store_the_same_words(release: &Release) {
    for version in 0..2 {
        let stage = &Stage::both(release, Store::kubernetes().await)[version];
        let objects = stage.install_crd().await;
        let operator =
            "operator --status-policy=TransitionsOnly --leader-election=false --health-probe-bind-address=";
        let _operator = stage.start(operator).await;
        for (stream, holder, ttl, words) in [
            ("held", "a", 630, "within 10m30s"),
            ("paused", PAUSE, ENDLESS, "never"),
        ] {
            write(stage.namespace(), stream, Term(holder, 1).held(ttl)).await;
            assert_eq!(status(&objects, stream, holder).await["expires"], words);
        }
    }
}

async fn with_an_older_crd_the_operator_works_and_fills_the_field_after_an_update(release: &Release) {
    // All other tests need today's CRD.
    let plane = ControlPlane::builder().without_controller_manager();
    let plane = plane.start().await.unwrap();
    let [released, today] = Stage::both(release, Namespace::on(&plane, "crd").await.into());
    let namespace = today.namespace();
    let crd: Value = serde_saphyr::from_str(&released.output("crd").await.success()).unwrap();
    let (name, params) = (
        crd["metadata"]["name"].as_str().unwrap(),
        PatchParams::apply("leasewarden-tests"),
    );
    let crds = Api::<CustomResourceDefinition>::all(namespace.client.clone());
    crds.patch(name, &params, &Patch::Apply(&crd)).await.unwrap();
    let resource = ApiResource::erase::<ChangeStreamLeader>(&());
    let objects = Api::namespaced_with(namespace.client.clone(), namespace.name(), &resource);
    eventually("the CRD is served", async || {
        objects.list(&Default::default()).await
    })
    .await;

    let _operator = today.operator().await;
    write(namespace, "quiet", Term("a", 1).held(HOUR)).await;
    let status = status(&objects, "quiet", "a").await;
    // The older CRD's column reads this field.
    assert!(status["expirationTime"].is_string(), "{status}");
    assert_eq!(status["expires"], Value::Null);

    today.install_crd().await;
    let attempts = std::cell::Cell::new(0);
    eventually_within(3 * LIMIT, "an unchanged stream gets the field", async || {
        // The operator learns of the new CRD from a write, or else from a dry run. That takes 30 s, so only one release waits for it.
        if !release.is_at_least("0.1.3") {
            attempts.set(attempts.get() + 1);
            let stream = format!("new-{}", attempts.get());
            write(namespace, &stream, Term("b", 1).held(HOUR)).await;
        }
        objects.get("quiet").await.unwrap().data["status"]["expires"].is_string()
    })
    .await;
    shows_time(&objects, "quiet", "a").await;
}
