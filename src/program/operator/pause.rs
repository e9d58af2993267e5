//! Pauses a stream while an object has `spec.paused`, and resumes it afterwards. To pause, the operator asks the leader to stop,
//! and acquires the lock under a special holder name.
//!
//! That name distinguishes the operator's pauses from manual ones, so the operator needs no finalizer and no state of its own. A
//! leader may take minutes to stop, so pauses have their own work queue and never delay a status.

use std::{
    collections::HashMap,
    future::pending,
    sync::{Arc, Mutex, Weak},
    time::Duration,
};

use jiff::Timestamp;
use kube::Api;
use tokio::{
    select,
    sync::Semaphore,
    time::{sleep, timeout},
};

use super::{
    cached_object::CachedObject,
    controller::Controller,
    opt_in::{self, Permission, REVIEWS_FAIL},
    requests::MAX_BACKOFF,
    work_queue::{Action, Key, WorkQueue},
};
use crate::{
    InstanceId, LeaseLockService, LockError, LockService, StreamName, Ttl,
    crd::{ChangeStreamLeader, READY},
    lease::Naming,
    lock::{DECLARED, Holder, Phase, chain},
    placement::commands::Command,
    program::{
        observe::{
            conditions::{Condition, Reason},
            explain, get_if_exists,
            lease::ObservedLease,
            resource::{self, lease_name_of, of_stream},
        },
        targets,
    },
    support::{backoff::backoff, mutex::lock},
};

/// After this time, the status says that the leader does not stop. The operator then asks again.
const LEADER_STOP_TIMEOUT: Duration = Duration::from_secs(30);
/// How many streams of a namespace are being paused or resumed at once. A pause publishes its claim to the lock in a placement
/// note, and a namespace has a limited number of slots for notes.
const CONCURRENCY_PER_NAMESPACE: usize = 32;
/// How often a running step checks that it is still needed. Also the time for the cache to show a step's result, and the first
/// backoff.
const POLL_INTERVAL: Duration = Duration::from_millis(500);

const FOREIGN: &str =
    "The Lease belongs to another tool, so the operator does not pause it. Remove spec.paused.";

/// The work queue and the state of one controller's pauses.
#[derive(Default)]
pub(crate) struct Pauses {
    queue: WorkQueue,
    /// The concurrency limit of each namespace that has unfinished steps.
    permits: Mutex<HashMap<Arc<str>, Arc<Semaphore>>>,
    /// Why the last attempt failed, for each Lease.
    problems: Mutex<HashMap<Key, (Reason, String)>>,
    /// The lock services by namespace and naming scheme. Each runs a watch, so weak references let it end with its last step.
    services: Mutex<HashMap<(String, Naming), Weak<LeaseLockService>>>,
}

impl Pauses {
    fn permits(&self, namespace: &Arc<str>) -> Arc<Semaphore> {
        let mut all = lock(&self.permits);
        all.retain(|_, permits| Arc::strong_count(permits) > 1);
        let new = || Arc::new(Semaphore::new(CONCURRENCY_PER_NAMESPACE));
        Arc::clone(all.entry(Arc::clone(namespace)).or_insert_with(new))
    }
}

/// The operation that makes a Lease agree with `spec.paused`.
#[derive(Debug, PartialEq, Eq)]
enum Step {
    Pause { stream: String, reason: String },
    Resume { stream: String, holder: String },
}

/// Whether the operator may pause and resume in the Lease's namespace.
fn permission(controller: &Controller, key: &Key) -> Permission {
    let listed = &controller.context.args.pause_namespace;
    opt_in::permission(controller, &key.namespace, listed)
}

/// The holder's name, if the stream is paused.
fn pause_of(lease: &ObservedLease, now: Timestamp) -> Option<&str> {
    let holder = &lease.lock.term.as_ref()?.holder;
    matches!(lease.lock.phase(now), Phase::Paused { .. }).then_some(holder)
}

/// The step that this Lease needs, if the operator may take it.
fn next_step(controller: &Controller, key: &Key) -> Option<Step> {
    needed_step(controller, key).filter(|_| permission(controller, key) == Permission::Granted)
}

/// The step that this Lease needs, if any. If several objects ask for a pause, the first by name gives the reason.
fn needed_step(controller: &Controller, key: &Key) -> Option<Step> {
    let lease = controller.lease(key);
    let lease = lease.as_deref();
    let holder = lease.and_then(|lease| pause_of(lease, controller.context.connection.now()));
    let mut objects = controller.objects_of(key);
    objects.retain(|object| {
        object.spec.paused.is_some() && lease.is_none_or(|lease| lease.may_lock(&object.spec.stream_name))
    });
    let Some(object) = objects.iter().min_by_key(|object| &object.metadata.name) else {
        let holder = holder.filter(|holder| Holder::of(holder).is_declared_pause())?;
        return Some(Step::Resume {
            holder: holder.to_owned(),
            stream: lease?.stream().to_owned(),
        });
    };
    let stream = object.spec.stream_name.clone();
    let reason = object.spec.paused.as_ref()?.reason.clone();
    let is_done = Holder::pause_id(&reason, DECLARED).is_ok_and(|own| holder == Some(own.as_str()));
    (!is_done).then_some(Step::Pause { stream, reason })
}

/// If the Lease's stream has to be paused or resumed, finds out whether that is permitted, and enqueues the Lease.
pub(crate) fn reconcile(controller: &Controller, lease: &Key) {
    if needed_step(controller, lease).is_some() {
        let listed = &controller.context.args.pause_namespace;
        opt_in::keep_reviewing(controller, &lease.namespace, listed);
        if permission(controller, lease) == Permission::Granted {
            controller.pauses.queue.add(lease.clone());
        }
    }
}

/// Runs the work queue of pauses until dropped. The next elected replica derives unfinished steps from the objects and Leases.
pub(crate) fn run(controller: &Controller) -> impl Future<Output = ()> {
    lock(&controller.pauses.problems).clear();
    // The queue has no limit, because `converge` would occupy a slot during its backoff. The permits limit concurrency instead.
    let queue = &controller.pauses.queue;
    queue.run(usize::MAX, pending(), |key| converge(controller, key))
}

/// Applies steps, with retries, until the Lease agrees with `spec.paused`.
async fn converge(controller: &Controller, key: Key) -> Action {
    let (key, permits) = (&key, &controller.pauses.permits(&key.namespace));
    let mut failures = 0;
    let mut last = None;
    while let Some(step) = next_step(controller, key) {
        if last.as_ref() != Some(&step) {
            failures = 0;
            report(controller, key, None);
        }
        let permit = select! {
            biased;
            () = until_outdated(controller, key, &step) => continue,
            permit = permits.acquire() => permit,
        };
        // Box the large future, so that thousands of streams that wait for a permit do not each reserve memory for it.
        let result = Box::pin(apply_step(controller, key, &step, permits)).await;
        drop(permit);
        let (problem, delay) = match result {
            Ok(None) => (None, POLL_INTERVAL),
            // Retry at once: the claim is withdrawn, so a standby would take the lock if the leader stopped now.
            Ok(Some(why)) => (Some((Reason::LeaderDoesNotStop, why)), Duration::ZERO),
            Err(error) => {
                let reason = match error {
                    LockError::Unknown(_) => Reason::Pausing,
                    _ => Reason::RequestRefused,
                };
                failures += 1;
                let delay = backoff(POLL_INTERVAL, MAX_BACKOFF, failures);
                (Some((reason, error.to_string())), delay)
            }
        };
        report(controller, key, problem);
        let _ = timeout(delay, until_outdated(controller, key, &step)).await;
        last = Some(step);
    }
    report(controller, key, None);
    Action::AwaitChange
}

/// Completes when the Lease no longer needs `step`.
async fn until_outdated(controller: &Controller, key: &Key, step: &Step) {
    while next_step(controller, key).as_ref() == Some(step) {
        sleep(POLL_INTERVAL).await;
    }
}

/// Makes one attempt to pause or resume. Returns an explanation if the leader has not stopped in time.
async fn apply_step(
    controller: &Controller,
    key: &Key,
    step: &Step,
    permits: &Semaphore,
) -> Result<Option<String>, LockError> {
    let (Step::Pause { stream, .. } | Step::Resume { stream, .. }) = step;
    let stream = StreamName::new(stream)?;
    if matches!(step, Step::Pause { .. })
        && let Some(why) = read_refusal(controller, key).await?
    {
        return Err(LockError::ActionRequired(why.to_owned()));
    }
    let locks = service(controller, key, &stream)?;
    match step {
        Step::Pause { reason, .. } => {
            let holder = Holder::pause_id(reason, DECLARED)?;
            let mut command = Command::for_any_stream(locks, stream, DECLARED).await?;
            let is_paused = || {
                let lease = controller.lease(key);
                lease.is_some_and(|lease| pause_of(&lease, controller.context.connection.now()).is_some())
            };
            let give_up = async {
                // While another pause holds the lock, keep the claim beyond the timeout, unless the permits have run out. Without
                // the claim, a standby would take the lock when that pause ends.
                while timeout(LEADER_STOP_TIMEOUT, until_outdated(controller, key, step))
                    .await
                    .is_err()
                    && is_paused()
                    && permits.available_permits() > 0
                {
                    report(controller, key, None);
                }
            };
            if let Some(held) = command.hold_until(&holder, Ttl::MAX, give_up).await {
                return held.map(|()| None);
            }
            let is_late = !is_paused() && next_step(controller, key).as_ref() == Some(step);
            Ok(is_late.then(|| command.not_paused().to_string()))
        }
        Step::Resume { holder, .. } => {
            if !is_wanted(controller, key, &stream).await? {
                locks.release(&stream, &InstanceId::new(holder)?).await?;
            }
            Ok(None)
        }
    }
}

/// Why the operator does not pause this Lease. If it does not watch the Lease, it would never notice that it has to resume it.
fn refusal(controller: &Controller, lease: &ObservedLease) -> Option<&'static str> {
    lease
        .foreign
        .map(|_| FOREIGN)
        .or_else(|| controller.why_unwatched(lease))
}

/// Like [`refusal`]. Without `--all-leases`, such a Lease is not cached, so a cache miss needs a read.
async fn read_refusal(controller: &Controller, key: &Key) -> Result<Option<&'static str>, LockError> {
    if let Some(lease) = controller.lease(key) {
        return Ok(refusal(controller, &lease));
    }
    let leases = Api::<ObservedLease>::namespaced(controller.context.client.clone(), &key.namespace);
    let lease = get_if_exists(&leases, &key.name).await.map_err(explain)?;
    Ok(lease.and_then(|lease| refusal(controller, &lease)))
}

/// Whether any object still asks for the pause. This bypasses the cache, because a stale cache must not resume a stream.
async fn is_wanted(controller: &Controller, key: &Key, stream: &StreamName) -> Result<bool, LockError> {
    let objects = Api::<ChangeStreamLeader>::namespaced(controller.context.client.clone(), &key.namespace);
    match objects.list(&of_stream(stream.as_str())).await {
        Ok(objects) => Ok(objects
            .iter()
            .any(|object| object.spec.paused.is_some() && lease_name_of(&object.spec) == *key.name)),
        Err(error) => Err(LockError::Unknown(format!(
            "cannot list the ChangeStreamLeaders: {}",
            chain(&error)
        ))),
    }
}

/// The lock service that uses this Lease for the stream.
fn service(
    controller: &Controller,
    key: &Key,
    stream: &StreamName,
) -> Result<Arc<LeaseLockService>, LockError> {
    let Some(naming) = Naming::of(&key.name, stream.as_str()) else {
        return Err(LockError::ActionRequired(format!(
            "no instance of Leasewarden uses Lease {} for stream {stream:?}. `leasewarden status -o wide` shows the right leaseName",
            key.name
        )));
    };
    let mut services = lock(&controller.pauses.services);
    services.retain(|_, service| service.strong_count() > 0);
    let known = services
        .entry((key.namespace.to_string(), naming.clone()))
        .or_default();
    if let Some(service) = known.upgrade() {
        return Ok(service);
    }
    let builder = LeaseLockService::builder(controller.context.config.clone()).namespace(&*key.namespace);
    let service = builder.naming(&naming).build();
    let service = Arc::new(service.map_err(|error| LockError::ActionRequired(chain(&error)))?);
    *known = Arc::downgrade(&service);
    Ok(service)
}

/// Records or clears the problem of a Lease, and enqueues its objects to show the change. Only the first problem with each reason
/// in a namespace is logged, because a missing Role affects all streams.
fn report(controller: &Controller, key: &Key, problem: Option<(Reason, String)>) {
    let mut problems = lock(&controller.pauses.problems);
    if problems.get(key) == problem.as_ref() {
        return;
    }
    problems.remove(key);
    if let Some((reason, why)) = problem {
        // Do not log failed requests in a namespace that has opted in. A deleted binding or namespace is routine, and the statuses say why.
        let listed = &controller.context.args.pause_namespace;
        let is_listed = listed.iter().any(|name| *name == *key.namespace);
        let mut others = problems
            .iter()
            .filter(|(other, _)| other.namespace == key.namespace);
        if (is_listed || reason == Reason::LeaderDoesNotStop)
            && others.all(|(_, (other, _))| *other != reason)
        {
            tracing::warn!(
                target: targets::OPERATOR_RECONCILE, namespace = &*key.namespace, lease = &*key.name, %reason,
                "spec.paused is not followed yet, here and maybe for other streams: {why}"
            );
        }
        problems.insert(key.clone(), (reason, why));
    }
    controller.enqueue_objects_of(key);
}

/// The condition `Ready` while the Lease differs from `spec.paused`. It is false, so that Helm and Flux wait. The column WHY of
/// `kubectl get` shows its message too.
pub(crate) fn condition(
    controller: &Controller,
    object: &CachedObject,
    lease: Option<&ObservedLease>,
    now: Timestamp,
) -> Option<Condition> {
    let (reason, why) = obstacle(controller, object, lease, now)?;
    let difference = match object.spec.paused {
        Some(_) => "spec.paused is not in effect.",
        None => "The pause goes on without spec.paused.",
    };
    Some(Condition::new(reason, format!("{difference} {why}"), now))
}

/// Why the Lease differs from `spec.paused`, if it does.
fn obstacle(
    controller: &Controller,
    object: &CachedObject,
    lease: Option<&ObservedLease>,
    now: Timestamp,
) -> Option<(Reason, String)> {
    let holder = lease.and_then(|lease| pause_of(lease, now));
    let is_wanted = object.spec.paused.is_some();
    if lease.is_some_and(|lease| !lease.may_lock(&object.spec.stream_name)) {
        let text =
            "Delete this object, and create it again with a leaseName and a streamName that belong together.";
        return is_wanted.then(|| (Reason::LeaseConflict, text.to_owned()));
    }
    if !is_wanted && !holder.is_some_and(|holder| Holder::of(holder).is_declared_pause()) {
        return None;
    }
    let key = &object.lease();
    if let Some(why) = lease.and_then(|lease| refusal(controller, lease)) {
        return Some((Reason::RequestRefused, why.to_owned()));
    }
    // Keep a stored denial until the first access review ends, so that a restart of the operator does not change the status.
    let was_denied = resource::reason(&object.status, READY) == Some(Reason::PauseNotEnabled);
    let (reason, why) = match needed_step(controller, key).map(|_| permission(controller, key)) {
        Some(Permission::Unknown) => (Reason::RequestRefused, REVIEWS_FAIL),
        Some(Permission::Pending) if !was_denied => {
            (Reason::Pausing, "The operator is checking its permissions.")
        }
        Some(Permission::Pending | Permission::Denied) => {
            let advice = opt_in::how_to_enable(controller, &key.namespace, "operator.pause.namespaces");
            let text = format!("The operator neither starts nor ends pauses in this namespace. {advice}");
            return Some((Reason::PauseNotEnabled, text));
        }
        _ if let Some((reason, why)) = lock(&controller.pauses.problems).get(key) => {
            return Some((*reason, format!("The operator keeps trying: {why}")));
        }
        _ if is_wanted && holder.is_none() => (
            Reason::Pausing,
            "The operator is pausing the stream. Work may still run.",
        ),
        _ => return None,
    };
    Some((reason, why.to_owned()))
}
