//! Leases that are shared with other tools: those with an exact name or an empty holder, and the elections of `--all-leases`.

use k8s_openapi::jiff::Timestamp;
use leasewarden_harness::{Signal, Store, eventually};
use serde_json::json;

use crate::{
    facts::{self, assert_kept},
    leases::HOUR,
    reading::{answer_alike, has, show_alike},
    support::{Stage, compare},
};

/// Without `--exact-name`, a stream with this name gets a Lease with another one.
const NAME: &str = "80807133.example.com";

/// A free Lease has an empty holder. A version that took this for a wipe would wait for the TTL.
#[tokio::test]
async fn each_version_acquires_at_once_what_the_other_has_released() {
    let [released, today] = &Stage::both(Store::kubernetes().await);
    let mut tokens = Vec::<i64>::new();
    for stage in [released, today, released] {
        let job = "run orders --no-wait --ttl=1h -- printenv LEASEWARDEN_TOKEN";
        tokens.push(stage.output(job).await.success().trim().parse().unwrap());
        let lease = stage.namespace().lease("orders").await;
        assert_eq!(lease["spec"]["holderIdentity"], "", "{lease:#}");
    }
    assert!(tokens.is_sorted_by(|a, b| a < b), "{tokens:?}");
}

#[tokio::test]
async fn two_versions_take_turns_on_a_lease_with_an_exact_name() {
    let stages = Stage::both(Store::kubernetes().await);
    let [released, today] = &stages;
    let run = format!("run {NAME} --exact-name --no-wait --ttl=1h");
    // Readers need no option, because the Lease says how it is named.
    let status = format!("status {NAME} -o json");
    let (mut tokens, mut formats) = (Vec::new(), Vec::new());
    for (stage, other) in [(released, today), (today, released), (released, today)] {
        let mut leader = stage.start(&format!("{run} -- sleep 600")).await;
        leader
            .metrics_with(&format!("stream_leader{{stream=\"{NAME}\"}} 1"))
            .await;
        other.output(&format!("{run} -- true")).await.assert(75, "");
        let shown = other.output(&status).await.json();
        tokens.push(shown["status"]["fencingToken"].as_i64().unwrap());
        answer_alike(&stages, &status).await;

        leader.process.ends_after(Signal::TERM).await;
        other.output(&status).await.assert(0, "LeaseReleased");
        answer_alike(&stages, &status).await;
        formats.push(facts::shape("", &stage.namespace().lease(NAME).await));
    }
    assert!(tokens.is_sorted_by(|a, b| a < b), "{tokens:?}");
    assert_kept(&formats[0], &formats[1]);
}

async fn elect_with_client_go(stage: &Stage) {
    let now = format!("{:.6}", Timestamp::now());
    let spec = json!({
        "holderIdentity": "manager", "leaseDurationSeconds": HOUR, "leaseTransitions": 1,
        "acquireTime": now, "renewTime": now,
    });
    stage.namespace().create(NAME, json!({}), spec).await;
}

#[tokio::test]
async fn the_election_of_another_tool_looks_the_same() {
    let stages = Stage::both(Store::kubernetes().await);
    elect_with_client_go(&stages[0]).await;
    for line in ["status --all-leases", "status --all-leases -o json"] {
        stages[0].output(line).await.assert(0, "manager");
        answer_alike(&stages, line).await;
    }
    let dashboards = [
        stages[0].dashboard_with(&["--all-leases"]).await,
        stages[1].dashboard_with(&["--all-leases"]).await,
    ];
    show_alike(&dashboards, "", has(r#""holder":"manager""#), &[]).await;
}

#[tokio::test]
async fn the_operator_keeps_the_status_of_another_tools_election() {
    compare(async |stage| {
        let objects = stage.install_crd().await;
        elect_with_client_go(&stage).await;
        let operator = "operator --all-leases --leader-election=false --health-probe-bind-address=";
        let _operator = stage.start(operator).await;
        let object = eventually("the election has a status", async || {
            let mut all = objects.list(&Default::default()).await.unwrap().into_iter();
            all.find(|object| object.data["status"]["holderIdentity"] == "manager")
        })
        .await;
        let mut found = facts::shape("", &object.data);
        // After an upgrade, the operator must recognize the object as its own.
        found.extend(facts::values(&json!([
            object.metadata.name,
            object.metadata.labels
        ])));
        found
    })
    .await;
}
