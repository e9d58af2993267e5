//! Measures how much more memory the operator needs for crash takeover, if each of many Pods shows a crashed container.

use std::fmt;

use futures_util::{StreamExt, TryStreamExt, stream};
use k8s_openapi::api::{coordination::v1::Lease, core::v1::Pod};
use kube::{
    Api,
    api::{Patch, PatchParams},
};
use leasewarden::crd::{ChangeStreamLeader, HELD};
use leasewarden_harness::eventually_within;
use serde::Serialize;
use serde_json::json;

use super::{
    Error,
    stage::{LIMIT, Stage},
};
use crate::{process::memory, progress};

const NAMESPACE: &str = "pods";
/// The SHA-256 of the mark of Pod 0, which comes last in a list.
const HASH: &str = "ce1e310702a4ef31bd087d36ec0b1ce16343eb742a0377626cc5b52b672f1823";

/// The most resident memory of the operator, without and with crash takeover.
#[derive(Debug, Serialize)]
pub(crate) struct Memory {
    pods: usize,
    without_mib: f64,
    with_mib: f64,
}

pub(crate) async fn measure(stage: &Stage, pods: usize) -> Result<Memory, Error> {
    if pods == 0 {
        return Err(Error::Failed("--pods must be at least 1".to_owned()));
    }
    progress(&format!("creating {pods} Pods"));
    stage.namespace(NAMESPACE).await?;
    stream::iter(0..pods)
        .map(Ok)
        .try_for_each_concurrent(24, |n| create_pod(stage, n))
        .await?;
    let term = json!({"id": "w", "holder": "a", "transitions": 0, "container": HASH});
    let lease = json!({
        "apiVersion": "coordination.k8s.io/v1", "kind": "Lease", "spec": {"holderIdentity": "a", "leaseDurationSeconds": 3600},
        "metadata": {
            "name": "orders",
            "labels": {"app.kubernetes.io/managed-by": "leasewarden", "app.kubernetes.io/component": "stream-lock"},
            "annotations": {"leasewarden.dev/term": term.to_string()},
        },
    });
    let leases = Api::<Lease>::namespaced(stage.client.clone(), NAMESPACE);
    leases
        .patch("orders", &PatchParams::apply("bench"), &Patch::Apply(lease))
        .await?;
    Ok(Memory {
        pods,
        without_mib: peak(stage, &[], "LeaseHeld").await?,
        with_mib: peak(stage, &["--crash-takeover-namespace", NAMESPACE], "LeaderCrashed").await?,
    })
}

/// Runs an operator until the condition `Held` has this reason.
async fn peak(stage: &Stage, args: &[&str], reason: &str) -> Result<f64, Error> {
    let operator = stage.operator(NAMESPACE, args);
    let objects = Api::<ChangeStreamLeader>::namespaced(stage.client.clone(), NAMESPACE);
    eventually_within(LIMIT, reason, async || {
        let status = objects
            .get("orders")
            .await
            .ok()
            .and_then(|object| object.status)
            .unwrap_or_default();
        status.condition(HELD).is_some_and(|held| held.reason == reason)
    })
    .await;
    Ok(memory(operator.id())?.1)
}

/// A Pod of about 10 kB.
async fn create_pod(stage: &Stage, n: usize) -> Result<(), Error> {
    let name = format!("worker-{}", usize::MAX - n);
    let env: Vec<_> = (0..10)
        .map(|n| json!({"name": format!("SETTING_{n}"), "value": "x".repeat(800)}))
        .collect();
    let pod = json!({
        "apiVersion": "v1", "kind": "Pod", "metadata": {"name": name},
        "spec": {"containers": [{"name": "c", "image": "none", "env": env}]},
    });
    let end = json!({"reason": "Error", "exitCode": 1, "message": format!("leasewarden-ended:{n:032x}\n")});
    let status = json!({"status": {"containerStatuses": [{"name": "c", "lastState": {"terminated": end}}]}});
    let pods = Api::<Pod>::namespaced(stage.client.clone(), NAMESPACE);
    pods.patch(&name, &PatchParams::apply("bench"), &Patch::Apply(pod))
        .await?;
    pods.patch_status(&name, &PatchParams::default(), &Patch::Merge(status))
        .await?;
    Ok(())
}

impl fmt::Display for Memory {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self {
            pods,
            without_mib,
            with_mib,
        } = self;
        writeln!(
            f,
            "| Pods | most memory | with crash takeover | more |\n|---|---|---|---|"
        )?;
        writeln!(
            f,
            "| {pods} | {without_mib:.1} MiB | {with_mib:.1} MiB | {:.1} MiB |",
            with_mib - without_mib
        )
    }
}
