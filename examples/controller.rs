//! A kube-rs `Controller` with warm standbys: each replica keeps its cache filled, and only the leader reconciles. It reconciles each
//! `ConfigMap` of its namespace that has the label `example`, and changes nothing. `docs/rust.md` shows this code.

use std::{sync::Arc, time::Duration};

use futures_util::StreamExt;
use k8s_openapi::api::core::v1::ConfigMap;
use kube::{
    Api, Client, ResourceExt,
    runtime::{Config, Controller, controller::Action, watcher},
};
use leasewarden::{LeaderElector, LeaseLockService};

#[tokio::main]
pub(crate) async fn main() -> anyhow::Result<()> {
    tracing_subscriber::fmt().with_ansi(false).init();
    serve(
        Api::default_namespaced(Client::try_default().await?),
        Arc::new(()),
    )
    .await
}

// [controller]
async fn serve(api: Api<ConfigMap>, context: Arc<()>) -> anyhow::Result<()> {
    let election = LeaderElector::new(LeaseLockService::connect().await?).campaign("controller")?;
    let controller = || {
        let reconcile = election.gate(reconcile, Action::await_change());
        Controller::new(api.clone(), watcher::Config::default().labels("example"))
            .with_config(Config::default().concurrency(16))
            .reconcile_all_on(election.elected())
            .run(reconcile, error_policy, context.clone())
            .for_each(|result| async move { tracing::debug!(?result, "reconciled") })
    };
    Ok(election.run_until_shutdown(controller).await?)
}
// [controller]

/// Your reconciler. It needs to know nothing about leader election.
async fn reconcile(object: Arc<ConfigMap>, _context: Arc<()>) -> Result<Action, kube::Error> {
    for step in 1..=3 {
        tokio::time::sleep(Duration::from_secs(1)).await;
        println!("{}: step {step}", object.name_any());
    }
    Ok(Action::await_change())
}

#[allow(clippy::needless_pass_by_value, reason = "kube chooses the signature")]
fn error_policy(object: Arc<ConfigMap>, error: &kube::Error, _context: Arc<()>) -> Action {
    tracing::warn!(%error, "could not reconcile {}", object.name_any());
    Action::requeue(Duration::from_secs(5))
}
