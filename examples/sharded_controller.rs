//! A kube-rs controller whose replicas share the work. Each object belongs to a shard, and each shard has its own leader. It reconciles
//! each `ConfigMap` of its namespace that has the label `example`, and changes nothing. `docs/controller.md` shows this code.

use std::{sync::Arc, time::Duration};

use futures_util::StreamExt;
use k8s_openapi::api::core::v1::ConfigMap;
use kube::{
    Api, Client, ResourceExt,
    runtime::{Controller, controller::Action, reflector::ObjectRef, watcher},
};
use leasewarden::{DeploymentMode, LeaderElectionCoordinator, LeaderElector, Leadership, LeaseLockService};
use sha2::{Digest, Sha256};
use tokio::sync::Semaphore;

#[tokio::main]
async fn main() -> anyhow::Result<()> {
    tracing_subscriber::fmt().with_ansi(false).init();
    let elector = LeaderElector::new(LeaseLockService::connect().await?);
    serve(elector, Api::default_namespaced(Client::try_default().await?)).await
}

// [shards]
const SHARDS: u8 = 6;
static PERMITS: Semaphore = Semaphore::const_new(16);

fn shard_of(object: &ConfigMap) -> u8 {
    Sha256::digest(object.name_any())[0] % SHARDS
}

pub(crate) async fn serve(elector: LeaderElector, api: Api<ConfigMap>) -> anyhow::Result<()> {
    let coordinator = LeaderElectionCoordinator::new(elector).spread();
    for shard in 0..SHARDS {
        let stream = format!("maps-{shard}-of-{SHARDS}");
        let api = api.clone();
        let work = move |leadership| run_shard(shard, leadership, api.clone());
        coordinator.register(stream, DeploymentMode::SingleLeader, work)?;
    }
    Ok(coordinator.run_until_shutdown().await?)
}

async fn run_shard(shard: u8, leadership: Leadership, api: Api<ConfigMap>) {
    let controller = Controller::new(api, watcher::Config::default().labels("example"));
    let cache = controller.store();
    let reconcile_own = |object: Arc<ConfigMap>, context: Arc<Leadership>| {
        let cache = cache.clone();
        leadership.guard(async move {
            if shard_of(&object) != shard {
                return Ok(Action::await_change());
            }
            let _permit = tokio::select! {
                biased;
                () = context.stop_requested() => return Ok(Action::await_change()),
                permit = PERMITS.acquire() => permit,
            };
            // The object may have changed during the wait.
            match cache.get(&ObjectRef::from_obj(&*object)) {
                Some(object) => reconcile(object, context).await,
                None => Ok(Action::await_change()),
            }
        })
    };
    controller
        .graceful_shutdown_on(leadership.stop_token().cancelled_owned())
        .run(reconcile_own, error_policy, Arc::new(leadership.clone()))
        .for_each(|result| async move { tracing::debug!(?result, "reconciled") })
        .await;
}
// [shards]

/// Your reconciler. This one pretends to poll a slow external system. Polling is safe to repeat, so the cached object is enough.
/// Before an effect or a write, read the object from the API server and send its `resourceVersion`, as `controller.rs` does.
async fn reconcile(object: Arc<ConfigMap>, leadership: Arc<Leadership>) -> Result<Action, kube::Error> {
    let name = object.name_any();
    let version = object.resource_version().unwrap_or_default();
    let leader = leadership.instance();
    println!("{leader} starts {name} at version {version}");
    tokio::time::sleep(Duration::from_secs(1)).await;
    println!("{leader} finishes {name}");
    Ok(Action::requeue(Duration::from_secs(3)))
}

#[allow(clippy::needless_pass_by_value, reason = "kube chooses the signature")]
fn error_policy(object: Arc<ConfigMap>, error: &kube::Error, _leadership: Arc<Leadership>) -> Action {
    tracing::warn!(%error, "could not reconcile {}", object.name_any());
    Action::requeue(Duration::from_secs(5))
}
