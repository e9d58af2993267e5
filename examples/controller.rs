//! A kube-rs `Controller` with warm standbys: each replica keeps its cache filled, and only the leader reconciles. It reconciles each
//! `ConfigMap` of its namespace that has the label `example`, and changes nothing. `docs/rust.md` shows this code.

use std::{error::Error, sync::Arc, time::Duration};

use futures_util::{FutureExt, StreamExt};
use k8s_openapi::api::core::v1::ConfigMap;
use kube::{
    Api, Client, ResourceExt,
    runtime::{Config, Controller, controller::Action, watcher},
};
use leasewarden::{LeaderElector, LeaseLockService};
use tokio::signal::unix::{SignalKind, signal};

#[tokio::main]
pub(crate) async fn main() -> Result<(), Box<dyn Error>> {
    tracing_subscriber::fmt().init();
    serve(Api::default_namespaced(Client::try_default().await?)).await
}

// [controller]
async fn serve(api: Api<ConfigMap>) -> Result<(), Box<dyn Error>> {
    let mut terminate = signal(SignalKind::terminate())?;
    let election = LeaderElector::new(LeaseLockService::connect().await?).campaign("controller")?;
    let gate = election.clone();
    let if_leader = move |object, context| {
        let done = gate.run(reconcile(object, context));
        done.map(|done| done.unwrap_or(Ok(Action::await_change())))
    };
    let controller = Controller::new(api, watcher::Config::default().labels("example"))
        .with_config(Config::default().concurrency(16))
        .reconcile_all_on(election.elected())
        .run(if_leader, error_policy, Arc::new(()))
        .for_each(|result| async move { tracing::debug!(?result, "reconciled") });
    let ended = tokio::select! {
        _ = terminate.recv() => Ok(()),
        ended = tokio::spawn(controller) => Err(format!("the controller has ended: {ended:?}")),
    };
    election.resign(Duration::from_secs(25)).await?; // running reconciles finish first
    Ok(ended?)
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
