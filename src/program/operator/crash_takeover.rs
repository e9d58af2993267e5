//! Watches Pods, and releases each lock whose holder's container has ended. [`exits`](super::exits) decides what proves that.

use std::{
    collections::{BTreeSet, HashMap, HashSet},
    convert::Infallible,
    future::pending,
    mem::take,
    pin::pin,
    sync::{Arc, Mutex, Weak},
    time::{Duration, Instant},
};

use futures_util::{
    FutureExt, StreamExt,
    future::{OptionFuture, join_all},
};
use jiff::Timestamp;
use kube::{
    Api, Client, Resource, ResourceExt,
    runtime::{
        events::EventType::{Normal, Warning},
        reflector::store,
        watcher::{Config, Event},
    },
};
use tokio::time::{MissedTickBehavior, interval};

use super::{
    cached_object::CachedObject,
    change::Change,
    controller::{Controller, in_namespace},
    exits::{Exits, ObservedPod},
    opt_in::{self, Offer, Permission, REVIEWS_FAIL},
    pod_lists::{PAGE_SIZE, pace},
    work_queue::Key,
};
use crate::{
    crd::CRASH_TAKEOVER,
    lease::release_crashed,
    program::{
        observe::{
            conditions::{Condition, Reason},
            lease::ObservedLease,
            observation::escaped_holder,
            resource,
            watch::{Recovery, watch},
        },
        targets,
        text::printable,
    },
    support::mutex::lock,
};

/// How soon the statuses show that the API server refuses a request.
const REFUSAL_POLL: Duration = Duration::from_secs(2);

/// The namespaces whose Pods one controller watches. Crash takeover is in effect there until the watch is dropped.
pub(crate) type Takeovers = Mutex<HashMap<String, Weak<Mutex<Takeover>>>>;

/// Crash takeover in one namespace.
pub(crate) struct Takeover {
    client: Client,
    selector: Option<String>,
    /// Empty if there is no selector.
    selected: SelectedPods,
    exits: Exits,
    /// Why the API server refuses requests for Pods or Leases, if it does.
    refusal: Option<String>,
}

/// Puts crash takeover into effect in those of the controller's namespaces that are listed. The future watches their Pods until dropped.
pub(crate) fn watch_listed(controller: &Controller) -> impl Future<Output = ()> {
    let mut listed = BTreeSet::from_iter(&controller.context.args.crash_takeover_namespace);
    listed.retain(|namespace| controller.namespace.as_ref().is_none_or(|own| own == *namespace));
    let watches = listed
        .into_iter()
        .map(|namespace| watch_pods(controller, namespace, None));
    join_all(watches).then(|_| pending())
}

/// Like [`watch_listed`], for a namespace that has opted in. This does nothing if the namespace is listed too.
pub(crate) fn watch_opted_in<'a>(
    controller: &'a Controller,
    offer: &'a Offer,
    namespace: &'a str,
) -> impl Future<Output = Infallible> {
    let is_watched = takeover(controller, namespace).is_some();
    OptionFuture::from((!is_watched).then(|| watch_pods(controller, namespace, Some(offer))))
        .then(|_| pending())
}

fn takeover(controller: &Controller, namespace: &str) -> Option<Arc<Mutex<Takeover>>> {
    lock(&controller.takeovers).get(namespace)?.upgrade()
}

/// Puts crash takeover into effect at once, before the future is polled. `offer` is `None` for a listed namespace.
fn watch_pods<'a>(
    controller: &'a Controller,
    namespace: &'a str,
    offer: Option<&'a Offer>,
) -> impl Future<Output = ()> {
    let context = &controller.context;
    let (client, requests, selector) = match offer {
        // The selector applies only to listed namespaces, because a team that opts in cannot change it.
        Some(offer) => (&offer.client, &offer.requests, &None),
        None => (
            &context.client,
            &context.requests,
            &context.args.crash_takeover_pod_selector,
        ),
    };
    let takeover = Arc::new(Mutex::new(Takeover {
        client: client.clone(),
        selector: selector.clone(),
        selected: SelectedPods::default(),
        exits: Exits::default(),
        refusal: None,
    }));
    let mut takeovers = lock(&controller.takeovers);
    takeovers.retain(|_, takeover| takeover.strong_count() > 0);
    takeovers.insert(namespace.to_owned(), Arc::downgrade(&takeover));
    let mut config = Config::default().page_size(PAGE_SIZE);
    config.label_selector.clone_from(selector);
    let (no_pods, _) = store();
    let pods = Api::namespaced(client.clone(), namespace);
    async move {
        let events = watch(pods, config, Recovery::Resume, no_pods);
        let mut events = pin!(pace(&context.pod_pages, events));
        // Look for a refusal after each error of the watch, and on a timer, because no watch reports a change of permissions.
        let mut polls = interval(REFUSAL_POLL);
        polls.set_missed_tick_behavior(MissedTickBehavior::Delay);
        loop {
            tokio::select! {
                Some(event) = events.next() => if let Ok(event) = event {
                    lock(&takeover).apply(controller, namespace, &event);
                    continue;
                },
                _ = polls.tick() => {}
            }
            let refusal = requests.refusal(namespace, &["pods", "leases.coordination.k8s.io"]);
            if lock(&takeover).refusal != refusal {
                lock(&takeover).refusal = refusal;
                controller.enqueue_namespace(namespace);
            }
        }
    }
}

impl Takeover {
    /// Enqueues each Lease whose holder has ended, and the objects whose leader's Pod begins or ceases to match the selector.
    fn apply(&mut self, controller: &Controller, namespace: &str, event: &Event<ObservedPod>) {
        let leases = || in_namespace(&controller.leases.locks, namespace);
        if self.selector.is_some() && self.selected.apply(event) {
            let changed = match event {
                Event::Apply(pod) | Event::Delete(pod) => Some(pod.name_any()),
                _ => None,
            };
            for lease in leases() {
                if changed.is_none() || leaders_pod(&lease) == changed.as_deref() {
                    controller.enqueue_objects_of(&Key::of(&*lease));
                }
            }
        }
        if self.exits.apply(event, Instant::now()) {
            for lease in leases() {
                if let Some(mark) = &lease.container
                    && self.exits.get(mark).is_some()
                {
                    controller.lease_queue.add(Key::of(&*lease));
                }
            }
        }
    }
}

/// The names of the Pods that match the selector. They only explain a status, and never release a lock.
#[derive(Default)]
struct SelectedPods {
    /// `None` before the first list, so that a restart of the operator changes no status.
    names: Option<HashSet<String>>,
    /// Collects the names while a paginated list is in progress.
    listed: HashSet<String>,
}

impl SelectedPods {
    /// Whether no Pod of this name matches the selector. False before the first list.
    fn lacks(&self, pod: &str) -> bool {
        self.names.as_ref().is_some_and(|names| !names.contains(pod))
    }

    /// Applies a watch event. Returns whether the names may have changed.
    fn apply(&mut self, event: &Event<ObservedPod>) -> bool {
        match (event, &mut self.names) {
            (Event::Apply(pod), Some(names)) => return names.insert(pod.name_any()),
            (Event::Delete(pod), Some(names)) => return names.remove(&pod.name_any()),
            (Event::Init, _) => self.listed.clear(),
            (Event::InitApply(pod), _) => self.listed.extend([pod.name_any()]),
            (Event::InitDone, names) => *names = Some(take(&mut self.listed)),
            (_, None) => {}
        }
        matches!(event, Event::InitDone)
    }
}

/// The presumed name of the leader's Pod. By default, a leader is named after its Pod.
fn leaders_pod(lease: &ObservedLease) -> Option<&str> {
    lease.lock.term.as_ref()?.replica()
}

/// If the leader asks for crash takeover, makes the operator find out whether the namespace has opted in.
pub(crate) fn keep_reviewing(controller: &Controller, lease: &ObservedLease) {
    if let Some((_, namespace)) = lease.container.as_ref().zip(lease.namespace()) {
        let listed = &controller.context.args.crash_takeover_namespace;
        opt_in::keep_reviewing(controller, &namespace, listed);
    }
}

/// Releases the lock if its holder has crashed.
pub(crate) async fn reconcile(lease: &ObservedLease, controller: &Controller) -> kube::Result<()> {
    let context = &controller.context;
    let (Some(container), Some(leader)) = (&lease.container, &lease.lock.term) else {
        return Ok(());
    };
    let namespace = lease.namespace().unwrap_or_default();
    keep_reviewing(controller, lease);
    // Drop the `Takeover` before the request, so that an opt-out takes effect at once.
    let found = takeover(controller, &namespace).and_then(|takeover| {
        let takeover = lock(&takeover);
        Some((takeover.exits.get(container)?.clone(), takeover.client.clone()))
    });
    let Some((exit, client)) = found else {
        return Ok(());
    };
    let name = lease.name_any();
    let crash = (!exit.is_stop).then_some(exit.reason);
    let released = release_crashed(&client, &namespace, &name, container, crash).await;
    if !released.map_err(|error| kube::Error::Service(error.into()))? {
        return Ok(());
    }
    let (type_, reason, verb) = match crash {
        Some(reason) => {
            let labels = [("namespace", namespace.clone()), ("reason", reason.to_owned())];
            context.metrics.crash_releases.get_or_create(&labels).inc();
            (Warning, "LeaderCrashed", "crashed")
        }
        None => (Normal, "LeaderStopped", "stopped"),
    };
    let (leader, pod) = (printable(&leader.holder), &exit.pod);
    let text = format!(
        "{leader} {verb} in Pod {pod}: {}, exit code {}. The operator released the lock.",
        exit.reason, exit.code
    );
    tracing::info!(target: targets::OPERATOR_CRASH_TAKEOVER, stream = lease.stream(), namespace, lease = name, reason, "{text}");
    let object = controller
        .objects_of(&Key::of(lease))
        .into_iter()
        .find(|object| object.spec.stream_name == lease.stream());
    let regarding = object.map_or_else(|| lease.object_ref(&()), |object| object.object_ref(&()));
    context.publish(&Change { type_, reason, text }, &regarding).await;
    Ok(())
}

/// The condition `CrashTakeover`. Outside the listed namespaces, only a stream whose leader asks for crash takeover has it.
pub(crate) fn condition(
    controller: &Controller,
    object: &CachedObject,
    lease: &ObservedLease,
    now: Timestamp,
) -> Option<Condition> {
    let namespace = lease.meta().namespace.as_ref()?;
    let listed = &controller.context.args.crash_takeover_namespace;
    if lease.container.is_none() && !listed.contains(namespace) {
        return None;
    }
    let takeover = match opt_in::permission(controller, namespace, listed) {
        Permission::Granted => takeover(controller, namespace)?,
        // Keep the stored condition until the first access review ends, so that a restart of the operator does not change the status.
        Permission::Pending => return resource::condition(&object.status, CRASH_TAKEOVER),
        Permission::Unknown => return Some(Condition::new(Reason::RequestRefused, REVIEWS_FAIL, now)),
        Permission::Denied => {
            let advice = opt_in::how_to_enable(controller, namespace, "operator.crashTakeover.namespaces");
            let text = format!("The operator does not watch for crashes in this namespace. {advice}");
            return Some(Condition::new(Reason::NotEnabled, text, now));
        }
    };
    let takeover = lock(&takeover);
    let selector = takeover.selector.as_ref();
    let missing_pod = leaders_pod(lease).filter(|pod| takeover.selected.lacks(pod));
    let (reason, text) = if let Some(refusal) = &takeover.refusal {
        (Reason::RequestRefused, refusal.clone())
    } else if lease.container.is_none() {
        let text = "No leader has asked the operator for crash takeover.";
        (Reason::NotRequested, text.to_owned())
    } else if let Some(why) = controller.why_unwatched(lease) {
        (Reason::RequestRefused, why.to_owned())
    } else if let Some((selector, pod)) = selector.zip(missing_pod) {
        let text = format!(
            "No Pod named {} in this namespace matches {selector}. Give the leader's Pod these labels, or change the chart's value \
             operator.crashTakeover.podSelector. If the leader is not named after its Pod, the operator cannot check this.",
            escaped_holder(pod)
        );
        (Reason::PodNotFound, text)
    } else {
        let labels = selector.map_or_default(|selector| format!(" and matches {selector}"));
        let text = format!(
            "The operator releases the lock when the leader's container ends, if its Pod is in this namespace{labels}."
        );
        (Reason::InEffect, text)
    };
    Some(Condition::new(reason, text, now))
}
