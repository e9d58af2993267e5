//! Replicas of `examples/leader_service.rs`. The test program starts itself again for each.

#[path = "../../examples/leader_service.rs"]
mod example;

use k8s_openapi::api::core::v1::Pod;
use kube::api::{ListParams, Patch, PatchParams, ResourceExt};
use leasewarden_faultproxy::{Fault, Match};
use leasewarden_harness::{is_stopped, other_test};
use serde_json::{Value, json};

use crate::support::{LIMIT, Namespace, Process, Signal, eventually, granted, secs};

/// The environment variable that makes this process a replica.
const REPLICA: &str = "LEASEWARDEN_TEST_LEADER_SERVICE";
const LABEL: &str = "leasewarden.dev/leads.orders";
const TOKEN: &str = "shop.example.com/orders-token";

/// Creates the Pod, or changes its metadata.
async fn apply(ns: &Namespace, name: &str, mut metadata: Value) {
    metadata["name"] = name.into();
    let pod = Patch::Apply(json!({
        "apiVersion": "v1", "kind": "Pod", "metadata": metadata,
        "spec": {"containers": [{"name": "shop", "image": "shop"}]},
    }));
    let (pods, params) = (ns.api::<Pod>(), PatchParams::apply("test"));
    // A new namespace gets its service account a moment later.
    eventually((name, "exists"), async || pods.patch(name, &params, &pod).await).await;
}

fn label_with(token: i64) -> Value {
    json!({"labels": {LABEL: "true"}, "annotations": {TOKEN: token.to_string()}})
}

async fn replica(ns: &Namespace, pod: &str) -> Process {
    apply(ns, pod, json!({})).await;
    start(ns, pod)
}

fn start(ns: &Namespace, pod: &str) -> Process {
    let mut replica = other_test("leader_service::long::the_label_leaves_a_frozen_leader_and_one_that_stops");
    replica.env(REPLICA, "1");
    replica.env("PROBE_ADDRESS", "127.0.0.1:0");
    Process::start(replica.env("KUBECONFIG", &ns.kubeconfig).env("POD_NAME", pod))
}

async fn wait_for_labels_on(ns: &Namespace, wanted: &[&str]) {
    eventually(("the label is only on", wanted), async || {
        let pods = ns.api::<Pod>().list(&ListParams::default().labels(LABEL)).await;
        let names: Vec<_> = pods.unwrap().iter().map(Pod::name_any).collect();
        (names == wanted).then_some(()).ok_or(names)
    })
    .await;
}

#[tokio::main(flavor = "current_thread")]
async fn two_replicas() {
    let mut ns = Namespace::new("leader-service").await;
    ns.put_into_kubeconfig();
    let mut first = replica(&ns, "first").await;
    wait_for_labels_on(&ns, &["first"]).await;
    first.signal(Signal::STOP);
    eventually("it stands still", async || is_stopped(first.id())).await;

    let mut second = replica(&ns, "second").await;
    wait_for_labels_on(&ns, &["second"]).await;
    first.signal(Signal::CONT);
    assert!(second.ends_after(Signal::TERM).await.success());
    wait_for_labels_on(&ns, &["first"]).await;
    assert!(first.ends_after(Signal::TERM).await.success());
    wait_for_labels_on(&ns, &[]).await;
}

#[tokio::test]
async fn a_late_removal_spares_a_successor_and_the_next_round_removes_only_lower_tokens() {
    let mut ns = Namespace::new("late-removal").await;
    let proxy = ns.behind_proxy();
    ns.put_into_kubeconfig();
    // A list is sorted by name, so the leader comes to `stale` last.
    apply(&ns, "foreign", json!({"labels": {LABEL: "true"}})).await;
    apply(&ns, "next", label_with(0)).await;
    apply(&ns, "stale", label_with(0)).await;
    let removal = proxy.rule(Match::any().path("pods/next"), Fault::Hold);
    let leader = replica(&ns, "leader").await;
    removal.wait_fired(1, LIMIT).await.unwrap();

    apply(&ns, "next", label_with(i64::MAX)).await;
    removal.release();
    eventually("it warns", async || leader.stdout().contains("will retry")).await;
    wait_for_labels_on(&ns, &["foreign", "leader", "next"]).await;
}

#[tokio::test]
async fn a_replica_that_has_crashed_removes_its_label_before_it_stands_by() {
    let mut ns = Namespace::new("crashed-label").await;
    ns.put_into_kubeconfig();
    granted(&ns.locks(), "orders", "crashed", secs(3600)).await;
    apply(&ns, "crashed", label_with(1)).await;
    let _restarted = start(&ns, "crashed");
    wait_for_labels_on(&ns, &[]).await;
}

#[test]
fn the_guide_shows_the_example() {
    let source = include_str!("../../examples/leader_service.rs");
    let code = source.split("// [label]\n").nth(1).unwrap();
    assert!(include_str!("../../docs/leader-service.md").contains(&format!("```rust\n{code}```")));
}

mod long {
    use super::*;

    #[test]
    fn the_label_leaves_a_frozen_leader_and_one_that_stops() {
        match std::env::var_os(REPLICA) {
            Some(_) => {
                // Unlike the example's own program, this one has the MongoDB driver, and so perhaps two TLS providers.
                leasewarden_controlplane::choose_tls_provider();
                example::main().unwrap();
            }
            None => two_replicas(),
        }
    }
}
