//! Labels the leader's Pod, so that a Service can select it. `docs/leader-service.md` shows this code.

use std::{env, time::Duration};

use anyhow::{Context, Result};
use k8s_openapi::api::core::v1::Pod;
use kube::api::{Api, ListParams, Patch, PatchParams, ResourceExt};
use leasewarden::{DeploymentMode, LeaderElectionCoordinator, LeaderElector, Leadership, LeaseLockService};
use serde_json::json;
use tokio::time::timeout;

#[tokio::main]
pub(crate) async fn main() -> Result<()> {
    tracing_subscriber::fmt().with_ansi(false).init();
    let name = env::var("POD_NAME").context("set POD_NAME to the name of this Pod")?;
    let pods = Api::default_namespaced(kube::Client::try_default().await?);
    // After a crash, the Pod still has its label.
    set_label(&pods, &name, None, None)
        .await
        .context("cannot remove the label of this Pod")?;
    let coordinator = LeaderElectionCoordinator::new(LeaderElector::new(LeaseLockService::connect().await?));
    let work = move |leadership| label_leader(leadership, pods.clone(), name.clone());
    coordinator.register_fallible("orders", DeploymentMode::SingleLeader, work)?;
    coordinator.serve_probes(env::var("PROBE_ADDRESS").unwrap_or(":8081".into()))?;
    Ok(coordinator.run_until_shutdown().await?)
}

// [label]
const LABEL: &str = "leasewarden.dev/leads.orders";
const TOKEN: &str = "shop.example.com/orders-token"; // use a different annotation for each lock
const DEADLINE: Duration = Duration::from_secs(5);

async fn label_leader(leadership: Leadership, pods: Api<Pod>, name: String) -> Result<()> {
    let token = leadership.token().context("no fencing token")?.get();
    while !leadership.is_stop_requested() {
        if let Err(error) = reconcile(&pods, &name, token).await {
            tracing::warn!("cannot reconcile the label, and will retry: {error}");
        }
        let _ = timeout(Duration::from_secs(3), leadership.stop_requested()).await;
    }
    set_label(&pods, &name, None, None).await // after a lost lock, the next leader does this
}

async fn reconcile(pods: &Api<Pod>, name: &str, token: i64) -> Result<()> {
    set_label(pods, name, Some(token), None).await?;
    let labelled = ListParams::default().labels(LABEL).match_any(); // from the API server's cache
    for pod in timeout(DEADLINE, pods.list(&labelled)).await?? {
        let theirs = pod.annotations().get(TOKEN).and_then(|text| text.parse().ok());
        if theirs.is_some_and(|theirs: i64| theirs < token) {
            // With the version, this fails if that Pod has become the leader since the list.
            set_label(pods, &pod.name_any(), None, pod.resource_version()).await?;
        }
    }
    Ok(())
}

/// Without a token, this removes the label.
async fn set_label(pods: &Api<Pod>, name: &str, token: Option<i64>, version: Option<String>) -> Result<()> {
    let patch = Patch::Merge(json!({"metadata": {
        "resourceVersion": version,
        "labels": {LABEL: token.map(|_| "true")},
        "annotations": {TOKEN: token.map(|token| token.to_string())},
    }}));
    timeout(DEADLINE, pods.patch(name, &PatchParams::default(), &patch)).await??;
    Ok(())
}
// [label]
