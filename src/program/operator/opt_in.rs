//! Finds out whether a namespace has opted in to crash takeover and `spec.paused`. Its admin does that by granting the operator the
//! permissions, so the operator needs no list of namespaces.
//!
//! No watch reports a change of permissions. So the operator polls with access reviews, but only while a namespace asks for one of the
//! features. A denial is normal, and is neither logged nor counted as a failure.

use std::{
    collections::HashMap,
    future::pending,
    mem::take,
    sync::{Arc, Mutex},
    time::Duration,
};

use k8s_openapi::api::authorization::v1::{ResourceAttributes, SelfSubjectAccessReview};
use kube::{Api, Client, api::PostParams};
use tokio::{select, time::sleep};

use super::{
    Args,
    controller::Controller,
    crash_takeover,
    metrics::Metrics,
    requests::{Need, Requests},
    work_queue::{Action, Key, WorkQueue},
};
use crate::{
    lock::random_below,
    program::{observe::connection::Connection, targets},
    support::{backoff::backoff, mutex::lock},
};

/// The rules of the chart's role, as group, resource and verb. They are ordered so that a namespace that is listed for only one
/// feature, crash takeover or pauses, is denied by the first or the second review.
const RULES: [(&str, &str, &str); 4] = [
    ("coordination.k8s.io", "leases", "create"),
    ("", "pods", "list"),
    ("", "pods", "watch"),
    ("coordination.k8s.io", "leases", "update"),
];

/// These namespaces cannot opt in, because they have the Leases of the control plane and of the nodes.
const SYSTEM_NAMESPACES: [&str; 2] = ["kube-system", "kube-node-lease"];

/// The longest time between two reviews of a namespace. Jitter shortens it by up to a quarter.
const REVIEW_INTERVAL: Duration = Duration::from_secs(20);
/// The backoff after the first review that has failed.
const INITIAL_BACKOFF: Duration = Duration::from_secs(1);
/// After this many failures of a namespace's first review, its statuses say that the reviews fail. That takes about ten seconds.
const FAILURES_MAX: u32 = 5;
/// Reviews continue for at least this long after the last [`keep_reviewing`], because a job holds its lock only while it runs.
const LINGER: Duration = Duration::from_secs(300);

/// The message for [`Permission::Unknown`].
pub(crate) const REVIEWS_FAIL: &str = "The operator cannot find out whether this namespace has opted in, because its access reviews fail. Its log says why.";

/// The operator's offer to all namespaces. It exists only with `--opt-in-role`.
pub(crate) struct Offer {
    role: String,
    /// The operator's service account, as `NAMESPACE:NAME`.
    account: String,
    /// The client for access reviews, and for the Pods and the releases of namespaces that have opted in.
    pub(crate) client: Client,
    /// The failures of `client`. They affect neither alerts nor readiness, because a team may delete its binding at any time.
    pub(crate) requests: Arc<Requests>,
}

impl Offer {
    pub(crate) fn new(args: &Args, metrics: &Metrics, connection: &Arc<Connection>) -> Option<Self> {
        let (client, requests) = Requests::client(connection, &metrics.api_requests, Need::Revocable);
        Some(Self {
            role: args.opt_in_role.clone()?,
            account: args.opt_in_service_account.clone()?,
            client,
            requests,
        })
    }

    /// Whether the operator has all [`RULES`] in the namespace.
    async fn review(&self, namespace: &str) -> kube::Result<Permission> {
        let reviews = Api::all(self.client.clone());
        for (group, resource, verb) in RULES {
            let mut review = SelfSubjectAccessReview::default();
            review.spec.resource_attributes = Some(ResourceAttributes {
                namespace: Some(namespace.to_owned()),
                group: Some(group.to_owned()),
                resource: Some(resource.to_owned()),
                verb: Some(verb.to_owned()),
                ..ResourceAttributes::default()
            });
            let review = reviews.create(&PostParams::default(), &review).await?;
            if !review.status.is_some_and(|status| status.allowed) {
                return Ok(Permission::Denied);
            }
        }
        Ok(Permission::Granted)
    }
}

/// Whether a namespace has opted in.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(crate) enum Permission {
    /// The first review is under way.
    #[default]
    Pending,
    /// No review has succeeded, in several attempts.
    Unknown,
    Granted,
    Denied,
}

/// The namespaces that one controller reviews.
#[derive(Default)]
pub(crate) struct OptIns {
    /// The namespaces to review. The name in each key is empty.
    queue: WorkQueue,
    namespaces: Mutex<HashMap<Arc<str>, Reviewed>>,
}

#[derive(Default)]
struct Reviewed {
    permission: Permission,
    /// Whether a Lease has needed a feature in the current [`LINGER`] period.
    is_needed: bool,
}

impl OptIns {
    fn update<T>(&self, namespace: &str, update: impl FnOnce(&mut Reviewed) -> T) -> T {
        update(lock(&self.namespaces).entry(namespace.into()).or_default())
    }
}

/// The offer to this namespace. It excludes the system namespaces and the operator's own, where the Role for its election already grants
/// one of the [`RULES`].
fn offer<'a>(controller: &'a Controller, namespace: &str) -> Option<&'a Offer> {
    let offer = controller.context.offer.as_ref()?;
    let is_own = offer.account.split(':').next() == Some(namespace);
    (!is_own && !SYSTEM_NAMESPACES.contains(&namespace)).then_some(offer)
}

/// Whether a feature is enabled in a namespace. Unless the feature's list names the namespace, this is the result of the last review.
pub(crate) fn permission(controller: &Controller, namespace: &str, listed: &[String]) -> Permission {
    if listed.iter().any(|listed| listed == namespace) {
        return Permission::Granted;
    }
    match lock(&controller.opt_ins.namespaces).get(namespace) {
        Some(reviewed) => reviewed.permission,
        None if offer(controller, namespace).is_some() => Permission::Pending,
        None => Permission::Denied,
    }
}

/// Starts or prolongs the reviews of a namespace, unless the feature's list names it. Call this for each Lease that needs the feature.
///
/// When the result changes, the namespace's Leases and objects are reconciled.
pub(crate) fn keep_reviewing(controller: &Controller, namespace: &str, listed: &[String]) {
    if offer(controller, namespace).is_some() && listed.iter().all(|listed| listed != namespace) {
        let OptIns { queue, namespaces } = &controller.opt_ins;
        let mut namespaces = lock(namespaces);
        if !namespaces.contains_key(namespace) {
            queue.add(Key::new(Some(namespace), ""));
        }
        namespaces.entry(namespace.into()).or_default().is_needed = true;
    }
}

/// Tells a user how to enable a feature in a namespace. `list` is the chart's value that lists the feature's namespaces.
pub(crate) fn how_to_enable(controller: &Controller, namespace: &str, list: &str) -> String {
    match offer(controller, namespace) {
        // The command comes last, so that it is easy to copy.
        Some(Offer { role, account, .. }) => format!(
            "An admin of the namespace can enable that by running: kubectl create rolebinding leasewarden-opt-in --namespace {namespace} \
             --clusterrole {role} --serviceaccount {account}"
        ),
        None if SYSTEM_NAMESPACES.contains(&namespace) => {
            "Run your program in another namespace, because this one has the Leases of Kubernetes itself."
                .to_owned()
        }
        None => format!("Add the namespace to the chart's value {list}. A RoleBinding is not enough here."),
    }
}

/// Reviews the namespaces that need a feature, until dropped.
pub(crate) fn run(controller: &Controller) -> impl Future<Output = ()> {
    let opt_ins = &controller.opt_ins;
    // Forget earlier results, because permissions may have changed while another replica was elected.
    lock(&opt_ins.namespaces).clear();
    opt_ins.queue.run(usize::MAX, pending(), move |key| async move {
        let namespace = &key.namespace;
        if let Some(offer) = offer(controller, namespace) {
            select! {
                () = follow_permission(controller, offer, namespace) => {}
                () = until_unused(controller, namespace) => {}
            }
        }
        lock(&opt_ins.namespaces).remove(namespace);
        Action::AwaitChange
    })
}

/// Completes after a whole [`LINGER`] period in which nothing in the namespace needed crash takeover or a pause.
async fn until_unused(controller: &Controller, namespace: &str) {
    loop {
        // Without jitter, all namespaces would be enqueued together after an election.
        sleep(LINGER + random_below(LINGER / 2)).await;
        let is_needed = |reviewed: &mut Reviewed| take(&mut reviewed.is_needed);
        if !controller.opt_ins.update(namespace, is_needed) {
            return;
        }
        // Reconcile the namespace, so that its streams call `keep_reviewing` again. A quiet stream is rarely reconciled otherwise.
        controller.enqueue_namespace(namespace);
    }
}

/// Watches the namespace's Pods whenever that is permitted. Runs until dropped.
async fn follow_permission(controller: &Controller, offer: &Offer, namespace: &str) {
    let mut permission = Permission::Pending;
    loop {
        let next = next_permission(offer, namespace, permission);
        permission = if permission == Permission::Granted {
            tracing::info!(target: targets::OPERATOR_OPT_IN, namespace, "the namespace has opted in");
            let next = select! {
                next = next => next,
                never = crash_takeover::watch_opted_in(controller, offer, namespace) => match never {},
            };
            tracing::info!(target: targets::OPERATOR_OPT_IN, namespace, "the namespace has opted out");
            next
        } else {
            next.await
        };
        let remember = |reviewed: &mut Reviewed| reviewed.permission = permission;
        controller.opt_ins.update(namespace, remember);
        controller.enqueue_namespace(namespace);
    }
}

/// Reviews the namespace until the result differs from `known`. The client logs a review that fails, and an earlier result stays.
async fn next_permission(offer: &Offer, namespace: &str, known: Permission) -> Permission {
    let mut failures = 0;
    loop {
        if known != Permission::Pending {
            sleep(REVIEW_INTERVAL.saturating_sub(random_below(REVIEW_INTERVAL / 4))).await;
        }
        match offer.review(namespace).await {
            Ok(permission) if permission != known => return permission,
            Err(_) if known == Permission::Pending => {
                failures += 1;
                if failures == FAILURES_MAX {
                    return Permission::Unknown;
                }
                sleep(backoff(INITIAL_BACKOFF, REVIEW_INTERVAL, failures)).await;
            }
            _ => {}
        }
    }
}
