//! Watches Pods, and releases each lock whose holder's container has ended. [`exits`](super::exits) decides what proves that.

use std::{
    collections::{HashMap, hash_map::Entry},
    convert::Infallible,
    future::{pending, ready},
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
        reflector::store,
        watcher::{Config, Event},
    },
};

use super::{
    cached_object::CachedObject,
    change::Change,
    controller::{Controller, in_namespace},
    exits::{Exit, Exits, ObservedPod},
    opt_in::{self, Offer, Permission, REVIEWS_FAIL},
    pod_lists::PAGE_SIZE,
    requests::Requests,
    selected_pods::SelectedPods,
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
    },
    support::mutex::lock,
};

/// How soon the statuses show that the API server refuses a request.
const REFUSAL_POLL: Duration = Duration::from_secs(2);

/// The namespaces whose Pods one controller watches.
pub(crate) type Takeovers = Mutex<HashMap<Arc<str>, Weak<Takeover>>>;

/// Crash takeover in one namespace. It is in effect until this is dropped.
pub(crate) struct Takeover {
    namespace: Arc<str>,
    /// Whether `--crash-takeover-namespace` names the namespace. Otherwise, it has opted in.
    is_listed: bool,
    client: Client,
    /// The failures of `client`.
    requests: Arc<Requests>,
    exits: Mutex<Exits>,
    /// Empty if there is no selector.
    selected: Mutex<SelectedPods>,
    /// The refused request that prevents crash takeover, as the statuses show it.
    refusal: Mutex<Option<String>>,
}

/// Puts crash takeover into effect in those of the controller's namespaces that are listed. The future watches their Pods until dropped.
pub(crate) fn watch_listed(controller: &Controller) -> impl Future<Output = ()> {
    let is_own = |namespace: &&String| controller.namespace.as_ref().is_none_or(|own| own == *namespace);
    let listed = controller.context.args.crash_takeover_namespace.iter();
    let watches = join_all(
        listed
            .filter(is_own)
            .filter_map(|namespace| Takeover::begin(controller, namespace, None))
            .map(|takeover| takeover.watch(controller)),
    );
    watches.then(|_| pending())
}

/// Like [`watch_listed`], for a namespace that has opted in. This does nothing if the namespace is listed too.
pub(crate) fn watch_opted_in(
    controller: &Controller,
    offer: &Offer,
    namespace: &str,
) -> impl Future<Output = Infallible> {
    let takeover = Takeover::begin(controller, namespace, Some(offer));
    OptionFuture::from(takeover.map(|takeover| takeover.watch(controller))).then(|_| pending())
}

impl Takeover {
    /// `offer` is `None` for a listed namespace. Returns `None` if the namespace has crash takeover already.
    fn begin(controller: &Controller, namespace: &str, offer: Option<&Offer>) -> Option<Arc<Self>> {
        let context = &controller.context;
        let mut takeovers = lock(&controller.takeovers);
        takeovers.retain(|_, takeover| takeover.strong_count() > 0);
        let Entry::Vacant(entry) = takeovers.entry(namespace.into()) else {
            return None;
        };
        let takeover = Arc::new(Self {
            namespace: Arc::clone(entry.key()),
            is_listed: offer.is_none(),
            client: offer.map_or(&context.client, |offer| &offer.client).clone(),
            requests: Arc::clone(offer.map_or(&context.requests, |offer| &offer.requests)),
            exits: Mutex::default(),
            selected: Mutex::default(),
            refusal: Mutex::default(),
        });
        entry.insert(Arc::downgrade(&takeover));
        Some(takeover)
    }

    fn of(controller: &Controller, namespace: &str) -> Option<Arc<Self>> {
        lock(&controller.takeovers).get(namespace)?.upgrade()
    }

    /// The selector applies only to listed namespaces, because a team that opts in cannot change it.
    fn selector<'a>(&self, controller: &'a Controller) -> Option<&'a String> {
        let selector = controller.context.args.crash_takeover_pod_selector.as_ref();
        selector.filter(|_| self.is_listed)
    }

    /// Watches the Pods, and enqueues each Lease whose holder has ended. Runs until dropped.
    async fn watch(self: Arc<Self>, controller: &Controller) {
        let selector = self.selector(controller);
        let mut config = Config::default().page_size(PAGE_SIZE);
        config.label_selector = selector.cloned();
        let (no_pods, _) = store();
        let api = Api::namespaced(self.client.clone(), &self.namespace);
        let events = watch(api, config, Recovery::Resume, no_pods);
        let watching = controller.context.pod_lists.pace(events).for_each(|event| {
            let Ok(event) = event else { return ready(()) };
            if selector.is_some() && lock(&self.selected).apply(&event) {
                self.show_selected(controller, &event);
            }
            if lock(&self.exits).apply(&event, Instant::now()) {
                for lease in in_namespace(&controller.leases.locks, &self.namespace) {
                    if self.exit_of_holder(&lease).is_some() {
                        controller.lease_queue.add(Key::of(&*lease));
                    }
                }
            }
            ready(())
        });
        tokio::join!(watching, self.show_refusals(controller));
    }

    /// Keeps the [`condition`] up to date when a Pod begins or ceases to match the selector.
    fn show_selected(&self, controller: &Controller, event: &Event<ObservedPod>) {
        let changed = match event {
            Event::Apply(pod) | Event::Delete(pod) => Some(pod.name_any()),
            _ => None,
        };
        for lease in in_namespace(&controller.leases.locks, &self.namespace) {
            if changed.is_none() || leaders_pod(&lease) == changed.as_deref() {
                controller.enqueue_objects_of(&Key::of(&*lease));
            }
        }
    }

    /// Keeps the [`condition`] up to date, because no watch reports a change of permissions.
    async fn show_refusals(&self, controller: &Controller) {
        loop {
            tokio::time::sleep(REFUSAL_POLL).await;
            self.refusal(controller);
        }
    }

    /// Why the API server refuses requests for Pods or Leases, if it does. Any call that sees the answer change enqueues the namespace.
    /// If only [`Self::show_refusals`] did so, a status could keep a refusal that began and ended between two polls.
    fn refusal(&self, controller: &Controller) -> Option<String> {
        let mut shown = lock(&self.refusal);
        let resources = ["pods", "leases.coordination.k8s.io"];
        let refusal = self.requests.refusal(&self.namespace, &resources);
        if *shown != refusal {
            shown.clone_from(&refusal);
            controller.enqueue_namespace(&self.namespace);
        }
        refusal
    }

    fn exit_of_holder(&self, lease: &ObservedLease) -> Option<Exit> {
        lock(&self.exits).get(lease.container.as_ref()?).cloned()
    }
}

/// The presumed name of the leader's Pod. By default, a leader is named after its Pod.
fn leaders_pod(lease: &ObservedLease) -> Option<&str> {
    lease.lock.term.as_ref()?.replica()
}

/// Releases the lock if its holder has crashed.
pub(crate) async fn reconcile(lease: &ObservedLease, controller: &Controller) -> kube::Result<()> {
    let context = &controller.context;
    let (Some(container), Some(leader)) = (&lease.container, &lease.lock.term) else {
        return Ok(());
    };
    let namespace = lease.namespace().unwrap_or_default();
    opt_in::ask(controller, &namespace, &context.args.crash_takeover_namespace);
    let takeover = Takeover::of(controller, &namespace);
    // Drop the `Takeover` before the request, so that an opt-out takes effect at once.
    let Some((exit, client)) =
        takeover.and_then(|own| Some((own.exit_of_holder(lease)?, own.client.clone())))
    else {
        return Ok(());
    };
    let name = lease.name_any();
    let crash = (!exit.is_stop).then_some(exit.reason);
    let released = release_crashed(&client, &namespace, &name, container, crash).await;
    if !released.map_err(|error| kube::Error::Service(error.into()))? {
        return Ok(());
    }
    if let Some(reason) = crash {
        context.metrics.released_after_crash(&namespace, reason);
    }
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
    let takeover = match opt_in::ask(controller, namespace, listed) {
        Permission::Granted => Takeover::of(controller, namespace)?,
        // Keep the stored condition until the first access review ends, so that a restart of the operator does not change the status.
        Permission::Pending => return resource::condition(&object.status, CRASH_TAKEOVER),
        Permission::Unknown => return Some(Condition::new(Reason::RequestRefused, REVIEWS_FAIL, now)),
        Permission::Denied => {
            let advice = opt_in::how_to_enable(controller, namespace, "operator.crashTakeover.namespaces");
            let text = format!("The operator does not watch for crashes in this namespace. {advice}");
            return Some(Condition::new(Reason::NotEnabled, text, now));
        }
    };
    let selector = takeover.selector(controller);
    let is_missing = |pod: &&str| lock(&takeover.selected).lacks(pod);
    Some(if let Some(refusal) = takeover.refusal(controller) {
        Condition::new(Reason::RequestRefused, refusal, now)
    } else if lease.container.is_none() {
        Condition::new(
            Reason::NotRequested,
            "No leader has asked the operator for crash takeover.",
            now,
        )
    } else if let Some(why) = controller.why_unwatched(lease) {
        Condition::new(Reason::RequestRefused, why, now)
    } else if let Some((selector, pod)) = selector.zip(leaders_pod(lease).filter(is_missing)) {
        let text = format!(
            "No Pod named {} in this namespace matches {selector}. Give the leader's Pod these labels, or change the chart's value \
             operator.crashTakeover.podSelector. If the leader is not named after its Pod, the operator cannot check this.",
            escaped_holder(pod)
        );
        Condition::new(Reason::PodNotFound, text, now)
    } else {
        let labels = selector.map_or_default(|selector| format!(" and matches {selector}"));
        let text = format!(
            "The operator releases the lock when the leader's container ends, if its Pod is in this namespace{labels}."
        );
        Condition::new(Reason::InEffect, text, now)
    })
}
