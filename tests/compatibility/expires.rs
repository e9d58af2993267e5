//! The field `status.expires` of a ChangeStreamLeader, for the column EXPIRES.

use kube::{Api, api::DynamicObject};
use leasewarden_harness::{Store, eventually};
use serde_json::Value;

use crate::{
    leases::{HOUR, PAUSE, Term, write},
    reading::answer_alike,
    support::Stage,
};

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

/// An upgrade, a rollback and another upgrade.
#[tokio::test]
async fn operators_that_take_turns_leave_no_outdated_expiry() {
    let stages = Stage::both(Store::kubernetes().await);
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
    shows_time(&objects, "orders", "b").await;
    answer_alike(&stages, "status orders -o json").await;
    drop(operator);

    let _operator = today.operator().await;
    shows_time(&objects, "orders", "b").await;
}

#[tokio::test]
async fn both_versions_store_the_same_words() {
    for version in 0..2 {
        let stage = &Stage::both(Store::kubernetes().await)[version];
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
