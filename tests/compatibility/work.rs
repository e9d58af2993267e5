//! The state of the work, if a replica or the operator is of a release that has no reports.

use kube::api::{DynamicObject, Patch, PatchParams};
use leasewarden_harness::{Process, Release, Signal, Store, eventually};
use serde_json::{Value, json};

use crate::support::Stage;

with_each_release! {
    without_reports:
    a_released_replica_that_takes_turns_with_a_new_one_is_never_a_failure,
    after_a_rollback_the_released_operator_removes_the_state_and_shows_new_replicas,
}

fn state(status: &Value) -> Option<&str> {
    let conditions = status["conditions"].as_array()?;
    conditions.iter().find(|each| each["type"] == "Working")?["reason"].as_str()
}

async fn status(objects: &kube::Api<DynamicObject>, fits: impl Fn(&Value) -> bool) -> Value {
    eventually("the status", async || {
        let object = objects.get_opt("orders").await.unwrap();
        let status = object
            .map(|mut object| object.data["status"].take())
            .unwrap_or_default();
        if fits(&status) { Ok(status) } else { Err(status) }
    })
    .await
}

async fn a_released_replica_that_takes_turns_with_a_new_one_is_never_a_failure(release: &Release) {
    let stages = Stage::both(release, Store::kubernetes().await);
    let objects = stages[1].install_crd().await;
    let _operator = stages[1].operator().await;
    let start =
        |turn: usize| Process::start(&mut stages[turn % 2].command("run orders --ttl=10m -- sleep 600"));
    let mut leader = start(0);
    for turn in 1..=3 {
        let shown = status(&objects, |status| status["leaseTransitions"] == turn).await;
        assert_eq!(state(&shown), Some("Leading"), "{shown:#}");
        assert_eq!(shown["work"].is_null(), turn % 2 == 1, "{shown:#}");
        let next = start(turn);
        next.logs("standing by").await;
        std::mem::replace(&mut leader, next)
            .ends_after(Signal::TERM)
            .await;
    }
    status(&objects, |status| status["leaseTransitions"] == 4).await;
    leader.ends_after(Signal::TERM).await;

    // Its minimum hold expires, as if it had crashed.
    stages[0]
        .output("run orders --min-hold=3s -- true")
        .await
        .success();
    let _next = start(1);
    let shown = status(&objects, |status| status["leaseTransitions"] == 6).await;
    assert_eq!(
        (state(&shown), &shown["work"]["failures"]),
        (Some("Leading"), &json!(0))
    );
    assert!(!shown["history"].to_string().contains("Failed"), "{shown:#}");
}

async fn after_a_rollback_the_released_operator_removes_the_state_and_shows_new_replicas(release: &Release) {
    let [released, today] = Stage::both(release, Store::kubernetes().await);
    let objects = today.install_crd().await;
    let object = json!({
        "apiVersion": "leasewarden.dev/v1beta1", "kind": "ChangeStreamLeader",
        "metadata": {"name": "orders"}, "spec": {"streamName": "orders", "alertLabels": {"team": "shop"}},
    });
    objects
        .patch("orders", &PatchParams::apply("kim"), &Patch::Apply(&object))
        .await
        .unwrap();
    let mut operator = today.operator().await;
    today.output("run orders -- false").await.assert(1, "");
    status(&objects, |status| {
        state(status) == Some("Failing") && status["holderIdentity"].is_null()
    })
    .await;
    operator.process.ends_after(Signal::TERM).await;

    // The Lease has not changed.
    let mut operator = released.operator().await;
    let shown = status(&objects, |status| state(status).is_none()).await;
    assert!(shown["work"].is_null(), "{shown:#}");
    assert_eq!(shown["history"][0]["ended"], "Released");
    let _leader = Process::start(&mut today.command("run orders --ttl=10m -- sleep 600"));
    status(&objects, |status| status["holderIdentity"].is_string()).await;
    assert_eq!(objects.get("orders").await.unwrap().data["spec"], object["spec"]);
    operator.process.ends_after(Signal::TERM).await;

    // The Lease has kept the count.
    let _operator = today.operator().await;
    status(&objects, |status| status["work"]["failures"] == 1).await;
}
