//! The data that only Kubernetes stores: the statuses of ChangeStreamLeaders, the labels of leaders' Pods, and a hold that only its TTL reveals.

use std::time::Duration;

use k8s_openapi::api::core::v1::Pod;
use kube::{
    Api, ResourceExt,
    api::{DynamicObject, ListParams},
};
use leasewarden::crd::ChangeStreamLeaderStatus;
use leasewarden_harness::{Process, Store, eventually, output};
use serde_json::{Value, json};

use super::{fixture::Fixture, load, locks::shown};
use crate::support::Stage;

/// The fields of a status that describe the present leader.
const LEADER: [&str; 5] = [
    "holderIdentity",
    "fencingToken",
    "acquireTime",
    "leaseDurationSeconds",
    "leaseTransitions",
];

fn stream_of(object: &Value) -> &str {
    object["spec"]["streamName"].as_str().unwrap()
}

#[tokio::test]
async fn each_status_is_read_whole() {
    for fixture in Fixture::all("leases.json") {
        let stage = Stage::today().await;
        let stored = load::leases(&fixture, stage.namespace()).await;
        let list = stage.output("status -o json").await.json();
        for object in &stored {
            let (stream, status) = (stream_of(object), &object["status"]);
            let in_rust: ChangeStreamLeaderStatus = serde_json::from_value(status.clone()).unwrap();
            assert_eq!(json!(in_rust), *status);

            let mut rows = list["items"].as_array().unwrap().iter();
            let row = &rows.find(|row| stream_of(row) == stream).unwrap()["status"];
            assert_eq!(row["history"], status["history"], "{stream}");
            if status["holderIdentity"].is_string() {
                assert_eq!(
                    LEADER.map(|field| &row[field]),
                    LEADER.map(|field| &status[field])
                );
            }

            // The table has a word of its own for an outcome.
            let ends = status["history"].as_array().into_iter().flatten();
            let words: Vec<_> = ends
                .filter_map(|end| match end["crashReason"].as_str() {
                    Some(reason) => Some(format!("Crashed({reason})")),
                    None if end["outcome"].is_null() => end["ended"].as_str().map(str::to_owned),
                    None => None,
                })
                .collect();
            if !words.is_empty() {
                let table = stage.output(&format!("history {stream}")).await.success();
                assert!(
                    words.iter().all(|word| table.contains(word)),
                    "{words:?}\n{table}"
                );
            }
        }
    }
}

#[tokio::test]
async fn the_operator_completes_each_status_and_keeps_its_history() {
    for fixture in Fixture::all("leases.json") {
        let stage = Stage::today().await;
        let objects = stage.install_crd().await;
        let stored = load::leases(&fixture, stage.namespace()).await;
        // With other options than the writer had, each status would change for that reason alone.
        let namespace = stage.namespace().name();
        let options = format!("--pause-namespace={namespace} --crash-takeover-namespace={namespace}");
        let operator = format!("operator --leader-election=false --health-probe-bind-address= {options}");
        let (operator, server) = (stage.start(&operator).await, stage.start("serve").await);
        operator.metrics_with("operator_leader 1").await;

        for object in &stored {
            let (stream, holder) = (stream_of(object), &object["status"]["holderIdentity"]);
            keeps_history(&objects, object, holder).await;
            // `locks.rs` covers the streams that need more here: an encoded path, an option, or a wait for the TTL.
            if !stream.contains(['/', '.']) && shown(object)["held"] != "LeaseExpired" {
                let path = format!("/v1/streams/{stream}/acquire");
                let reply = server
                    .request(&path, r#"{"instance": "b", "ttl_ms": 3600000}"#)
                    .await;
                let is_held = fixture.streams[stream].is_held;
                assert_eq!(
                    reply.status,
                    if is_held { 409 } else { 200 },
                    "{stream}: {reply:?}"
                );
                // A new leader makes the operator write the status again, even if nothing was missing.
                if !is_held {
                    keeps_history(&objects, object, &json!("b")).await;
                }
            }
        }
        operator.metrics_with("holder=\"b\"").await;
    }
}

/// Waits until the object has a status of today with this holder. Checks that the rest is still as it was stored.
async fn keeps_history(objects: &Api<DynamicObject>, stored: &Value, holder: &Value) {
    let name = stored["metadata"]["name"].as_str().unwrap();
    let object = eventually((name, "has `Working` and `expires`, with", holder), async || {
        let object = objects.get(name).await.unwrap().data;
        let status = &object["status"];
        let is_complete =
            shown(&object)["state"].is_string() && (holder.is_null() || status["expires"].is_string());
        if is_complete && status["holderIdentity"] == *holder {
            Ok(object)
        } else {
            Err(object)
        }
    })
    .await;
    assert_eq!(object["status"]["history"], stored["status"]["history"], "{name}");
    assert_eq!(object["spec"], stored["spec"], "{name}");
}

/// The stream `hold` has a minimum hold of two days. After 40 hours without a renewal, a leader with that TTL would be overdue, and its TTL
/// would be reported as too long.
#[tokio::test]
async fn a_minimum_hold_is_neither_overdue_nor_too_long_even_without_a_flag() {
    for fixture in Fixture::all("leases.json").filter(|fixture| fixture.streams.contains_key("hold")) {
        let store = Store::kubernetes().await;
        let leases = load::objects(&fixture.text_of_age(Duration::from_secs(40 * 3600)), "Lease");
        let hold = leases.iter().find(|lease| lease["metadata"]["name"] == "hold");
        load::create(store.namespace().unwrap(), hold.unwrap()).await;
        let row = shown(
            &output(&mut store.command(&["status", "hold", "-ojson"]))
                .await
                .json(),
        );
        assert_eq!(row["state"], fixture.streams["hold"].shows["state"], "{row}");
        assert_eq!(row["ready"], "True", "{row}");
    }
}

#[tokio::test]
async fn a_lease_alone_tells_when_its_job_last_finished() {
    let mut count = 0;
    for fixture in Fixture::all("leases.json").filter(|fixture| fixture.streams.contains_key("job-failed")) {
        let (store, text) = (Store::kubernetes().await, fixture.text());
        for lease in load::objects(&text, "Lease") {
            load::create(store.namespace().unwrap(), &lease).await;
        }
        for stored in load::objects(&text, "ChangeStreamLeader") {
            let shown = output(&mut store.command(&["status", stream_of(&stored), "-ojson"]))
                .await
                .json();
            let time = &stored["status"]["lastFinishedTime"];
            assert!(
                time.is_string() && shown["status"]["lastFinishedTime"] == *time,
                "{shown}"
            );
            count += 1;
        }
    }
    assert!(count > 0, "no fixture has that time");
}

/// The stored Pod is that of a frozen leader of the stream `labelled`, whose lock was released by force.
#[tokio::test]
async fn a_successor_removes_the_label_of_each_stored_pod() {
    let mut count = 0;
    for fixture in Fixture::all("leases.json") {
        for former in load::objects(&fixture.text(), "Pod") {
            let store = Store::kubernetes().await;
            let namespace = store.namespace().unwrap();
            load::leases(&fixture, namespace).await;
            let next = json!({"kind": "Pod", "metadata": {"name": "next"}, "spec": former["spec"]});
            for pod in [&former, &next] {
                load::create(namespace, pod).await;
            }
            let labelled = async || {
                let selector = ListParams::default().labels("leasewarden.dev/leads.labelled");
                let pods = namespace.api::<Pod>().list(&selector).await.unwrap();
                pods.iter().map(Pod::name_any).collect::<Vec<_>>()
            };
            assert_eq!(json!(labelled().await), json!([former["metadata"]["name"]]));

            let mut run = store.command(&[
                "run",
                "labelled",
                "--ttl=1h",
                "--label-leader",
                "--",
                "sleep",
                "3600",
            ]);
            let _leader = Process::start(run.env("POD_NAME", "next").env("POD_NAMESPACE", namespace.name()));
            eventually("only the successor has the label", async || {
                let names = labelled().await;
                (names == ["next"]).then_some(()).ok_or(names)
            })
            .await;
            count += 1;
        }
    }
    assert!(count > 0, "no fixture has a Pod");
}
