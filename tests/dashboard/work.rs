//! Whether the work gets done, as the page's data says it.

use kube::api::{DeleteParams, PostParams};
use leasewarden::crd::{ChangeStreamLeader, ChangeStreamLeaderSpec};
use leasewarden_harness::{Process, install_crd};
use serde_json::{Value, json};

use crate::support::Streams;

const URGENT: &str = "order=urgency";

fn first(view: &Value) -> &Value {
    &view["streams"][0]
}

/// The name and the state of each stream.
fn states(view: &Value) -> Value {
    let streams = view["streams"].as_array().unwrap().iter();
    streams
        .map(|stream| json!([stream["name"], stream["work"]["state"]]))
        .collect()
}

fn run(streams: &Streams, options: &[&str], script: &str) -> Process {
    let mut run = streams.command(&["run", "orders"]);
    Process::start(run.args(options).args(["--", "/bin/sh", "-c", script]))
}

#[tokio::test]
async fn w2_failing_work_comes_first_with_its_code_and_count() {
    let (streams, _proxy) = Streams::in_leases().await;
    streams.lead("calm", "a").await;
    let dashboard = streams.dashboard(&[]).await;
    for _ in 0..2 {
        assert_eq!(run(&streams, &[], "exit 3").code().await, Some(3));
    }
    let view = dashboard
        .view(URGENT, |view| first(view)["work"]["failures"] == 2)
        .await;
    assert_eq!(states(&view), json!([["orders", "Failing"], ["calm", "Leading"]]));
    let why = first(&view)["work"]["why"].as_str().unwrap();
    assert!(why.contains("2 times") && why.contains("code 3"), "{why}");
    assert_eq!(first(&view)["terms"][0]["ending"], "Failed");

    let view = dashboard.view("filter=Leading", |_| true).await;
    assert_eq!(states(&view), json!([["calm", "Leading"]]));
    assert_eq!(view["filters"], json!({"Failing": 1, "Leading": 1}));
}

#[tokio::test]
async fn w4_a_job_is_idle_and_its_minimum_hold_ends_as_released() {
    let (streams, _proxy) = Streams::in_leases().await;
    let dashboard = streams.dashboard(&[]).await;
    assert_eq!(run(&streams, &["--min-hold=5s"], "true").code().await, Some(0));
    for has_expired in [false, true] {
        let is_wanted = |view: &Value| {
            let term = &first(view)["terms"][0];
            term["ending"] == "Finished" && (!has_expired || term["ended"] == "Released")
        };
        assert_eq!(dashboard.view("", is_wanted).await["filters"], json!({"Idle": 1}));
    }
}

#[tokio::test]
async fn w6_a_stall_is_named() {
    let (streams, _proxy) = Streams::in_leases().await;
    let dashboard = streams.dashboard(&[]).await;
    let _frozen = run(&streams, &["--watchdog=1s"], "exec /bin/sleep 3600");
    let view = dashboard
        .view("", |view| first(view)["terms"][0]["ending"] == "Stalled")
        .await;
    assert_eq!(states(&view), json!([["orders", "Failing"]]));
    assert!(first(&view)["terms"][0]["failure"].is_string(), "{view}");
}

#[tokio::test]
async fn w12_a_leader_that_is_behind_comes_before_the_others() {
    let (streams, _proxy) = Streams::in_leases().await;
    for (stream, lag) in [("calm", 2), ("orders", 600)] {
        streams.lead(stream, "a").await;
        streams.report(stream, json!({"lag_s": lag})).await;
    }
    let dashboard = streams.dashboard(&[]).await;
    let view = dashboard.view(URGENT, |view| view["total"] == 2).await;
    assert_eq!(first(&view)["work"]["lagSeconds"], 600);
    assert_eq!(view["filters"], json!({"Leading": 2, "Behind": 1}));
}

#[tokio::test]
async fn a_stream_needs_a_leader_only_while_it_is_declared() {
    let (streams, _proxy) = Streams::in_leases().await;
    install_crd(&streams.namespace().client).await;
    streams.lead("stopped", "a").await;
    streams.release("stopped", "a").await;
    let dashboard = streams.dashboard(&[]).await;
    let shows = async |wanted: Value| dashboard.view(URGENT, |view| states(view) == wanted).await;
    shows(json!([["stopped", "Idle"]])).await;

    let objects = streams.namespace().api::<ChangeStreamLeader>();
    let names = ["never-run", "started", "stopped"];
    for name in names {
        let object = ChangeStreamLeader::new(name, ChangeStreamLeaderSpec::new(name));
        objects.create(&PostParams::default(), &object).await.unwrap();
    }
    shows(json!(names.map(|name| [name, "NoLeader"]))).await;
    streams.lead("started", "a").await;
    shows(json!([
        ["never-run", "NoLeader"],
        ["stopped", "NoLeader"],
        ["started", "Leading"]
    ]))
    .await;

    for name in names {
        objects.delete(name, &DeleteParams::default()).await.unwrap();
    }
    shows(json!([["started", "Leading"], ["stopped", "Idle"]])).await;
}
