//! Watches Pods, and releases each lock whose holder's container has ended. [`exits`](super::exits) decides what proves that.

use std::{
    future::{pending, ready},
    sync::Mutex,
    time::{Duration, Instant},
};

use futures_util::{StreamExt, future::join_all};
use jiff::Timestamp;
use kube::{
    Api, Resource, ResourceExt,
    runtime::{
        reflector::store,
        watcher::{Config, Event},
    },
};

use super::{
    change::Change,
    context::Context,
    controller::Controller,
    exits::{Exit, Exits, ObservedPod},
    selected_pods::SelectedPods,
    work_queue::Key,
};
use crate::{
    lease::release_crashed,
    program::{
        observe::{
            lease::ObservedLease,
            observation::escaped_holder,
            state::{Condition, Reason},
            watch::{Recovery, watch},
        },
        targets,
    },
    support::mutex::lock,
};

/// A page of a list is in memory as a whole, and Pods are large.
const PAGE_SIZE: u32 = 100;
/// How soon the statuses show that the API server refuses a request.
const REFUSAL_POLL: Duration = Duration::from_secs(2);

/// The state of crash takeover in one namespace. Only the controller that watches the namespace uses it.
#[derive(Default)]
pub(crate) struct Takeover {
    exits: Mutex<Exits>,
    /// Empty if there is no selector.
    selected: Mutex<SelectedPods>,
    /// The refused request that prevents crash takeover, as the statuses show it.
    refusal: Mutex<Option<String>>,
}

/// Watches the Pods in those of the controller's namespaces that have crash takeover. Runs until dropped.
pub(crate) async fn watch_pods(controller: &Controller) {
    let context = &controller.context;
    let is_own = |namespace| controller.namespace.as_ref().is_none_or(|own| own == namespace);
    let namespaces = context
        .takeovers
        .iter()
        .filter(|(namespace, _)| is_own(*namespace));
    join_all(namespaces.map(|(namespace, takeover)| async move {
        let mut config = Config::default().page_size(PAGE_SIZE);
        config
            .label_selector
            .clone_from(&context.args.crash_takeover_pod_selector);
        let (no_pods, _) = store();
        let api = Api::namespaced(context.client.clone(), namespace);
        let watching = watch(api, config, Recovery::Resume, no_pods).for_each(|event| {
            let Ok(event) = event else { return ready(()) };
            if context.args.crash_takeover_pod_selector.is_some() && lock(&takeover.selected).apply(&event) {
                show_selected(controller, namespace, &event);
            }
            if lock(&takeover.exits).apply(&event, Instant::now()) {
                for lease in controller.leases.locks.state() {
                    if exit_of_holder(context, &lease).is_some() {
                        controller.lease_queue.add(Key::of(&*lease));
                    }
                }
            }
            ready(())
        });
        tokio::join!(watching, show_refusals(controller, namespace, takeover));
    }))
    .await;
    pending::<()>().await;
}

/// Keeps the [`condition`] up to date when a Pod begins or ceases to match the selector.
fn show_selected(controller: &Controller, namespace: &str, event: &Event<ObservedPod>) {
    let changed = match event {
        Event::Apply(pod) | Event::Delete(pod) => Some(pod.name_any()),
        _ => None,
    };
    for lease in controller.leases.locks.state() {
        let is_affected = lease.meta().namespace.as_deref() == Some(namespace)
            && (changed.is_none() || leaders_pod(&lease) == changed.as_deref());
        if is_affected {
            controller.enqueue_objects_of(&Key::of(&*lease));
        }
    }
}

/// By default, a leader has the name of its Pod.
fn leaders_pod(lease: &ObservedLease) -> Option<&str> {
    lease.lock.term.as_ref()?.replica()
}

/// Keeps the [`condition`] up to date, because no watch reports a change of permissions.
async fn show_refusals(controller: &Controller, namespace: &str, takeover: &Takeover) {
    loop {
        tokio::time::sleep(REFUSAL_POLL).await;
        refusal(controller, namespace, takeover);
    }
}

/// Why the API server refuses requests for Pods or Leases, if it does. Any call that sees the answer change enqueues all objects.
/// If only [`show_refusals`] did so, a status could keep a refusal that began and ended between two polls.
fn refusal(controller: &Controller, namespace: &str, takeover: &Takeover) -> Option<String> {
    let mut shown = lock(&takeover.refusal);
    let resources = ["pods", "leases.coordination.k8s.io"];
    let refusal = controller.context.requests.refusal(namespace, &resources);
    if *shown != refusal {
        shown.clone_from(&refusal);
        controller.enqueue_all();
    }
    refusal
}

fn exit_of_holder(context: &Context, lease: &ObservedLease) -> Option<Exit> {
    let takeover = context.takeovers.get(lease.meta().namespace.as_ref()?)?;
    lock(&takeover.exits).get(lease.container.as_ref()?).cloned()
}

/// Releases the lock if its holder has crashed.
pub(crate) async fn reconcile(lease: &ObservedLease, controller: &Controller) -> kube::Result<()> {
    let context = &controller.context;
    let Some(exit) = exit_of_holder(context, lease) else {
        return Ok(());
    };
    let (Some(container), Some(leader)) = (&lease.container, &lease.lock.term) else {
        return Ok(());
    };
    let namespace = lease.namespace().unwrap_or_default();
    let name = lease.name_any();
    let crash = (!exit.is_stop).then_some(exit.reason);
    let released = release_crashed(&context.client, &namespace, &name, container, crash).await;
    if !released.map_err(|error| kube::Error::Service(error.into()))? {
        return Ok(());
    }
    context.metrics.released_after_crash(&namespace, exit.reason);
    let change = Change::exit(&leader.holder, &exit);
    tracing::info!(
        target: targets::OPERATOR_CRASH_TAKEOVER, stream = lease.stream(),
        namespace,
        lease = name,
        reason = change.reason,
        "{}",
        change.text
    );
    let object = controller
        .objects_of(&Key::of(lease))
        .into_iter()
        .find(|object| object.spec.stream_name == lease.stream());
    let regarding = object.map_or_else(|| lease.object_ref(&()), |object| object.object_ref(&()));
    change.publish(context, &regarding).await;
    Ok(())
}

/// The condition `CrashTakeover`. `None` if the Lease's namespace has no crash takeover.
pub(crate) fn condition(controller: &Controller, lease: &ObservedLease, now: Timestamp) -> Option<Condition> {
    let context = &controller.context;
    let (namespace, takeover) = context
        .takeovers
        .get_key_value(lease.meta().namespace.as_ref()?)?;
    let selector = context.args.crash_takeover_pod_selector.as_ref();
    let is_missing = |pod: &&str| lock(&takeover.selected).lacks(pod);
    Some(if let Some(refusal) = refusal(controller, namespace, takeover) {
        Condition::new(Reason::RequestRefused, refusal, now)
    } else if lease.container.is_none() {
        Condition::new(
            Reason::NotRequested,
            "No leader has asked for crash takeover.",
            now,
        )
    } else if let Some((selector, pod)) = selector.zip(leaders_pod(lease).filter(is_missing)) {
        let text = format!(
            "No Pod named {} in this namespace matches {selector}. Give the leader's Pod these labels, or change the chart's value \
             operator.crashTakeover.podSelector. If the leader is not named after its Pod, the operator cannot check this.",
            escaped_holder(pod)
        );
        Condition::new(Reason::PodNotFound, text, now)
    } else {
        let labels = selector
            .map(|selector| format!(" and matches {selector}"))
            .unwrap_or_default();
        let text = format!(
            "The operator releases the lock when the leader's container ends, if its Pod is in this namespace{labels}."
        );
        Condition::new(Reason::InEffect, text, now)
    })
}
