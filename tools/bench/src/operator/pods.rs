//! Measures how much more memory the operator needs for crash takeover, if each of many Pods shows a crashed container.

use std::fmt;

use data_encoding::HEXLOWER;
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
use sha2::{Digest, Sha256};

use super::{
    Error,
    stage::{LIMIT, Stage},
};
use crate::{process::memory, progress};

const NAMESPACE: &str = "pods";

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
        .try_for_each_concurrent(24, |n| create_pod(stage, NAMESPACE, n))
        .await?;
    // Pod 0 comes last in a list.
    lead(stage, NAMESPACE, 0).await?;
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

fn mark(container: usize) -> String {
    format!("leasewarden-ended:{container:032x}")
}

fn pod_name(pod: usize) -> String {
    format!("worker-{}", usize::MAX - pod)
}

/// Lets a leader in this container hold the Lease `orders` for an hour.
pub(super) async fn lead(stage: &Stage, namespace: &str, container: usize) -> Result<(), Error> {
    let hash = HEXLOWER.encode(&Sha256::digest(mark(container)));
    let term = json!({"id": "w", "holder": "a", "transitions": 0, "container": hash});
    let lease = json!({
        "apiVersion": "coordination.k8s.io/v1", "kind": "Lease", "spec": {"holderIdentity": "a", "leaseDurationSeconds": 3600},
        "metadata": {
            "name": "orders",
            "labels": {"app.kubernetes.io/managed-by": "leasewarden", "app.kubernetes.io/component": "stream-lock"},
            "annotations": {"leasewarden.dev/term": term.to_string()},
        },
    });
    let leases = Api::<Lease>::namespaced(stage.client.clone(), namespace);
    leases
        .patch(
            "orders",
            &PatchParams::apply("bench").force(),
            &Patch::Apply(lease),
        )
        .await?;
    Ok(())
}

/// A Pod of about 10 kB. It shows the crash of the container with the same number.
pub(super) async fn create_pod(stage: &Stage, namespace: &str, n: usize) -> Result<(), Error> {
    let name = pod_name(n);
    let env: Vec<_> = (0..10)
        .map(|n| json!({"name": format!("SETTING_{n}"), "value": "x".repeat(800)}))
        .collect();
    let pod = json!({
        "apiVersion": "v1", "kind": "Pod", "metadata": {"name": name},
        "spec": {"containers": [{"name": "c", "image": "none", "env": env}]},
    });
    let pods = Api::<Pod>::namespaced(stage.client.clone(), namespace);
    pods.patch(&name, &PatchParams::apply("bench"), &Patch::Apply(pod))
        .await?;
    crash(stage, namespace, n, n).await
}

/// Writes the status of a Pod in which this container has crashed.
pub(super) async fn crash(stage: &Stage, namespace: &str, pod: usize, container: usize) -> Result<(), Error> {
    let end = json!({"reason": "Error", "exitCode": 1, "message": mark(container) + "\n"});
    let status = json!({"status": {"containerStatuses": [{"name": "c", "lastState": {"terminated": end}}]}});
    let pods = Api::<Pod>::namespaced(stage.client.clone(), namespace);
    pods.patch_status(&pod_name(pod), &PatchParams::default(), &Patch::Merge(status))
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
