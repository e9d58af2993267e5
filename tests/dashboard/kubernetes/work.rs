//! Whether the work gets done, as the page's data says it.

use std::time::Duration;

use k8s_openapi::api::{coordination::v1::Lease, core::v1::Namespace};
use kube::api::{Api, DeleteParams, ListParams, PostParams};
use leasewarden::{
    LeaderElector, Ttl,
    crd::{ChangeStreamLeader, ChangeStreamLeaderSpec},
};
use leasewarden_harness::{Process, install_crd};
use serde_json::{Value, json};

use crate::support::Streams;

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
async fn failing_work_comes_first_with_its_code_and_count() {
    let (streams, _proxy) = Streams::in_leases().await;
    streams.lead("calm", "a").await;
    let dashboard = streams.dashboard(&[]).await;
    for _ in 0..2 {
        assert_eq!(run(&streams, &[], "exit 3").code().await, Some(3));
    }
    let view = dashboard
        .view("", |view| first(view)["work"]["failures"] == 2)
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
async fn a_job_is_idle_and_its_minimum_hold_ends_as_released() {
    let (streams, _proxy) = Streams::in_leases().await;
    let dashboard = streams.dashboard(&[]).await;
    assert_eq!(run(&streams, &["--min-hold=1h"], "true").code().await, Some(0));
    for has_expired in [false, true] {
        if has_expired {
            // Shorten the hold only now. A short one could be over before the job has ended.
            let metadata = json!({"annotations": {"leasewarden.dev/ttl-ms": "1000"}});
            let patch = json!({"metadata": metadata, "spec": {"leaseDurationSeconds": 1}});
            streams.namespace().patch("orders", patch).await;
        }
        let is_wanted = |view: &Value| {
            let term = &first(view)["terms"][0];
            term["ending"] == "Finished" && (!has_expired || term["ended"] == "Released")
        };
        let view = dashboard.view("", is_wanted).await;
        assert_eq!(view["filters"], json!({"Idle": 1}));
        assert!(first(&view)["terms"][0]["holdFrom"].is_i64(), "{view}");
    }
}

#[tokio::test]
async fn a_stall_is_named() {
    let (streams, _proxy) = Streams::in_leases().await;
    let dashboard = streams.dashboard(&[]).await;
    let _frozen = run(&streams, &["--ttl=1h", "--watchdog=1s"], "exec /bin/sleep 3600");
    let view = dashboard
        .view("", |view| first(view)["terms"][0]["ending"] == "Stalled")
        .await;
    assert_eq!(states(&view), json!([["orders", "Failing"]]));
    assert!(first(&view)["terms"][0]["failure"].is_string(), "{view}");
}

#[tokio::test]
async fn a_leader_that_is_behind_comes_before_the_others() {
    let (streams, _proxy) = Streams::in_leases().await;
    for (stream, lag) in [("calm", 2), ("orders", 600)] {
        streams.lead(stream, "a").await;
        streams.report(stream, json!({"lag_s": lag})).await;
    }
    let dashboard = streams.dashboard(&[]).await;
    let view = dashboard.view("", |view| view["total"] == 2).await;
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
    let shows = async |wanted: Value| dashboard.view("", |view| states(view) == wanted).await;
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

mod own_cluster {
    use super::*;

    #[tokio::test]
    async fn the_streams_of_a_deleted_namespace_go() {
        let (streams, _proxy) = Streams::in_leases().await;
        let namespace = streams.namespace();
        streams.lead("orders", "a").await;
        let dashboard = streams.dashboard(&[]).await;
        let open = format!("open={}/orders", namespace.name());
        dashboard.view(&open, |view| view["open"].is_object()).await;
        streams.release("orders", "a").await;
        namespace.delete("orders").await;
        let view = dashboard.view(&open, |view| view["total"] == 0).await;
        assert_eq!(
            json!([view["filters"], view["namespaces"], view["open"]]),
            json!([{}, [], null])
        );

        // If only the Lease was deleted, it comes back with the earlier leaders.
        streams.lead("orders", "b").await;
        dashboard
            .view("", |view| first(view)["terms"][1]["holder"] == "a")
            .await;

        let namespaces = Api::<Namespace>::all(namespace.client.clone());
        namespaces
            .delete(namespace.name(), &DeleteParams::default())
            .await
            .unwrap();
        // The control plane of the tests may have no controller that empties the namespace.
        let leases = namespace.api::<Lease>();
        leases
            .delete_collection(&DeleteParams::default(), &ListParams::default())
            .await
            .unwrap();
        dashboard
            .view("", |view| view["total"] == 0 && view["whyEmpty"].is_string())
            .await;
    }
}

mod long {
    use super::*;

    #[tokio::test]
    async fn a_job_in_a_file_is_healthy_during_a_run_and_no_load_during_its_hold() {
        let streams = Streams::in_a_file();
        let dashboard = streams.dashboard(&[]).await;
        for (runs, hold) in [0, 0, 0, 0, 0, 0, 3600].into_iter().enumerate() {
            let elector = LeaderElector::new(streams.store.locks()).ttl(Ttl::from_secs(3600).unwrap());
            let leadership = elector
                .min_hold(Duration::from_secs(hold))
                .lead("orders")
                .await
                .unwrap();
            let has_run = |view: &Value| first(view)["terms"][runs].is_object();
            let view = dashboard.view("", has_run).await;
            assert_eq!(view["filters"], json!({"Leading": 1}), "{view}");
            leadership.release().await;
        }
        let view = dashboard.view("filter=Idle", |view| view["found"] == 1).await;
        let term = &first(&view)["terms"][0];
        assert!(term["holdFrom"].as_i64() > term["from"].as_i64(), "{view}");
        assert_eq!(view["loads"][0]["streams"], 0);
    }
}
