//! The annotation beside the label of a leader's Pod. A successor needs it to remove the label of a frozen leader.

use k8s_openapi::api::core::v1::Pod;
use kube::{ResourceExt, api::ListParams};
use leasewarden_harness::{Process, Signal, Store, eventually};
use serde_json::json;

use crate::support::Stage;

#[tokio::test]
async fn each_version_removes_the_label_of_a_frozen_leader_of_the_other() {
    let [old, new] = Stage::both(Store::kubernetes().await);
    let (namespace, pods) = (old.namespace().name(), old.namespace().api::<Pod>());
    let mut frozen = Vec::new();
    for (name, stage) in [("first", &old), ("second", &new), ("third", &old)] {
        stage.namespace().create_pod(json!({"name": name})).await;
        let mut run = stage.command("run orders --ttl=1h --label-leader -- sleep 3600");
        let leader = Process::start(run.env("POD_NAME", name).env("POD_NAMESPACE", namespace));
        eventually(("the label is only on", name), async || {
            let labelled = pods
                .list(&ListParams::default().labels("leasewarden.dev/leads.orders"))
                .await;
            let names: Vec<_> = labelled.unwrap().iter().map(Pod::name_any).collect();
            (names == [name]).then_some(()).ok_or(names)
        })
        .await;
        leader.signal(Signal::STOP);
        frozen.push(leader);
        stage.output("release orders --force --yes").await.success();
    }
}
