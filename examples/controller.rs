//! A kube-rs `Controller` with warm standbys: each replica keeps its cache filled, and only the leader reconciles. It pretends to open
//! a ticket for each `ConfigMap` of its namespace that has the label `example`, and marks the object with the ticket's ID.
//! `docs/controller.md` shows this code.

use std::{sync::Arc, time::Duration};

use futures_util::StreamExt;
use k8s_openapi::api::core::v1::ConfigMap;
use kube::{
    Api, Client, ResourceExt,
    api::{Patch, PatchParams},
    runtime::{Config, Controller, controller::Action, watcher},
};
use leasewarden::{LeaderElector, LeaseLockService};
use serde_json::json;

#[tokio::main]
pub(crate) async fn main() -> anyhow::Result<()> {
    tracing_subscriber::fmt().with_ansi(false).init();
    serve(Api::default_namespaced(Client::try_default().await?)).await
}

// [controller]
async fn serve(api: Api<ConfigMap>) -> anyhow::Result<()> {
    let election = LeaderElector::new(LeaseLockService::connect().await?).campaign("controller")?;
    let controller = || {
        let reconcile = election.gate(reconcile, Action::await_change());
        Controller::new(api.clone(), watcher::Config::default().labels("example"))
            .with_config(Config::default().concurrency(16))
            .reconcile_all_on(election.elected())
            .run(reconcile, error_policy, Arc::new(api.clone()))
            .for_each(|result| async move { tracing::debug!(?result, "reconciled") })
    };
    Ok(election.run_until_shutdown(controller).await?)
}
// [controller]

// [reconcile]
async fn reconcile(cached: Arc<ConfigMap>, api: Arc<Api<ConfigMap>>) -> Result<Action, kube::Error> {
    if !needs_ticket(&cached) {
        return Ok(Action::await_change());
    }
    let name = cached.name_any();
    // The cache can lack the former leader's mark.
    let object = match api.get(&name).await {
        Err(kube::Error::Api(status)) if status.reason == "NotFound" => return Ok(Action::await_change()),
        object => object?,
    };
    if needs_ticket(&object) {
        let ticket = open_ticket(&name).await;
        let mark = json!({"metadata": {
            "resourceVersion": object.resource_version(), // fences the write
            "annotations": {TICKET: ticket},
        }});
        let params = PatchParams::default();
        api.patch(&name, &params, &Patch::Merge(mark)).await?;
    }
    Ok(Action::await_change())
}
// [reconcile]

const TICKET: &str = "example.com/ticket";

fn needs_ticket(object: &ConfigMap) -> bool {
    object.labels().contains_key("example") && !object.annotations().contains_key(TICKET)
}

/// Stands for your effect outside Kubernetes, such as a call to a slow API.
async fn open_ticket(name: &str) -> String {
    let ticket = uuid::Uuid::new_v4().to_string();
    println!("{name}: opened ticket {ticket}");
    tokio::time::sleep(Duration::from_secs(1)).await;
    ticket
}

#[allow(clippy::needless_pass_by_value, reason = "kube chooses the signature")]
fn error_policy(object: Arc<ConfigMap>, error: &kube::Error, _api: Arc<Api<ConfigMap>>) -> Action {
    tracing::warn!(%error, "could not reconcile {}", object.name_any());
    Action::requeue(Duration::from_secs(5))
}
