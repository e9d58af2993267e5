//! The controller of `make bench ARGS=controller`. All Rust libraries run this one, so `tools/rivals` compiles this file too.
//!
//! It has the shape of `examples/controller.rs`: a standby keeps its cache filled and skips each reconcile, and a new leader reconciles
//! everything. One object is always being reconciled, so that a leader is at work when it gets SIGTERM. The others need nothing.

use std::{
    collections::HashSet,
    convert::Infallible,
    sync::{Arc, Once},
    time::Duration,
};

use futures_util::{Stream, StreamExt as _};
use k8s_openapi::api::core::v1::ConfigMap;
use kube::{
    Api, Client, ResourceExt as _,
    runtime::{
        Controller,
        controller::{self, Action},
        watcher,
    },
};

/// Prints a line with this event.
pub(crate) type Print = Arc<dyn Fn(&str) + Send + Sync>;

/// Reconciles the `objects` of the namespace `objects-N`. `gate` calls [`reconcile`] if this process leads.
///
/// Prints `ready` when each object has reached the gate. Prints `effect` when the first reconcile begins, and whenever one of the busy
/// object ends. Prints `noticed` when it reconciles `object-new`.
pub(crate) async fn control<F>(
    client: Client,
    objects: usize,
    elected: impl Stream<Item = ()> + Send + 'static,
    mut gate: impl FnMut(Arc<ConfigMap>, Arc<Print>) -> F,
    print: Print,
) where
    F: Future<Output = Result<Action, Infallible>> + Send + 'static,
{
    let mut seen = HashSet::new();
    let gated = move |object: Arc<ConfigMap>, print: Arc<Print>| {
        if seen.len() < objects && seen.insert(object.name_any()) && seen.len() == objects {
            print("ready");
        }
        gate(object, print)
    };
    let api = Api::namespaced(client, &format!("objects-{objects}"));
    Controller::new(api, watcher::Config::default())
        .with_config(controller::Config::default().concurrency(16))
        .reconcile_all_on(elected)
        .run(gated, |_, never, _| match *never {}, Arc::new(print))
        .for_each(|_| std::future::ready(()))
        .await;
}

pub(crate) async fn reconcile(object: Arc<ConfigMap>, print: Arc<Print>) -> Result<Action, Infallible> {
    static FIRST: Once = Once::new();
    FIRST.call_once(|| print("effect"));
    if object.name_any() == "object-new" {
        print("noticed");
    }
    if object.name_any() != "object-0" {
        return Ok(Action::await_change());
    }
    tokio::time::sleep(Duration::from_millis(20)).await;
    print("effect");
    Ok(Action::requeue(Duration::ZERO))
}
