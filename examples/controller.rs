//! A kube-rs `Controller` that runs on one replica at a time. It reconciles each `ConfigMap` of its namespace that has the label
//! `example`, and changes nothing. `docs/rust.md` shows this code.

use std::{error::Error, sync::Arc, time::Duration};

use futures_util::StreamExt;
use k8s_openapi::api::core::v1::ConfigMap;
use kube::{
    Api, Client, ResourceExt,
    runtime::{Controller, controller::Action, watcher},
};
use leasewarden::{
    LeaderElector, Leadership, LeaseLockService,
    election::{DeploymentMode::SingleLeader, LeaderElectionCoordinator},
};
use tokio::signal::unix::{SignalKind, signal};

#[tokio::main]
pub(crate) async fn main() -> Result<(), Box<dyn Error>> {
    tracing_subscriber::fmt().init();
    serve(Api::default_namespaced(Client::try_default().await?)).await
}

// [controller]
async fn serve(api: Api<ConfigMap>) -> Result<(), Box<dyn Error>> {
    let mut terminate = signal(SignalKind::terminate())?;
    let coordinator = LeaderElectionCoordinator::new(LeaderElector::new(LeaseLockService::connect().await?));
    coordinator.register("controller", SingleLeader, move |l| control(api.clone(), l))?;
    coordinator.start_all()?;
    terminate.recv().await;
    Ok(coordinator.shutdown(Duration::from_secs(25)).await?)
}

async fn control(api: Api<ConfigMap>, leadership: Leadership) {
    let stop = leadership.clone();
    let guarded = |object, context| leadership.guard(reconcile(object, context));
    Controller::new(api, watcher::Config::default().labels("example"))
        .graceful_shutdown_on(async move { stop.stop_requested().await })
        .run(guarded, error_policy, Arc::new(()))
        .for_each(|result| async move { tracing::info!(?result, "reconciled") })
        .await;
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

fn error_policy(_object: Arc<ConfigMap>, _error: &kube::Error, _context: Arc<()>) -> Action {
    Action::requeue(Duration::from_secs(5))
}
