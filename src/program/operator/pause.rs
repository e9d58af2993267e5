//! Holds the pause that `spec.paused` asks for, and ends it when no object asks for it any more.
//!
//! The name of the holder tells the operator's pauses from those of people. So the operator needs no finalizer and no memory.
//! A leader may take minutes to stop. That must not delay a status, so each change runs beside the reconciliations.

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
    requests::MAX_BACKOFF,
    work_queue::{Action, Key, WorkQueue},
};
use crate::{
    InstanceId, LeaseLockService, LockError, LockService, StreamName, Ttl,
    crd::ChangeStreamLeader,
    lease::Naming,
    lock::{DECLARED, Phase, chain, is_declared_pause, pause_holder},
    placement::commands::Command,
    program::{
        observe::{
            explain,
            lease::ObservedLease,
            resource::{lease_name_of, of_stream},
            state::{Condition, Reason},
        },
        targets,
    },
    support::{backoff::backoff, mutex::lock},
};

/// After this time, the status says that the leader does not stop. The operator then asks again.
const LEADER_STOP_TIMEOUT: Duration = Duration::from_secs(30);
/// How many streams of a namespace change at the same time. Each needs a place for a note.
const CONCURRENCY_PER_NAMESPACE: usize = 32;
/// How often a change that is under way checks that it is still wanted, and how long the watch gets to bring its result.
const POLL_INTERVAL: Duration = Duration::from_millis(500);

const FOREIGN: &str =
    "The Lease belongs to another tool, so the operator does not pause it. Remove spec.paused.";

/// The changes that are due in one scope.
#[derive(Default)]
pub(crate) struct Pauses {
    queue: WorkQueue,
    /// For each namespace in which the operator follows `spec.paused`.
    permits: HashMap<String, Semaphore>,
    /// Why the last try has failed.
    problems: Mutex<HashMap<Key, (Reason, String)>>,
    /// By namespace and naming. Each watches its Leases, so it lives only while it is needed.
    services: Mutex<HashMap<(String, Naming), Weak<LeaseLockService>>>,
}

impl Pauses {
    pub(crate) fn new(namespaces: &[String]) -> Self {
        let permits = namespaces
            .iter()
            .map(|name| (name.clone(), Semaphore::new(CONCURRENCY_PER_NAMESPACE)));
        Self {
            permits: permits.collect(),
            ..Self::default()
        }
    }
}

#[derive(Debug, PartialEq, Eq)]
enum Step {
    Pause { stream: String, reason: String },
    Resume { stream: String, holder: String },
}

fn is_enabled(controller: &Controller, key: &Key) -> bool {
    controller.pauses.permits.contains_key(&*key.namespace)
}

/// The holder of the Lease, if that is a pause.
fn pause_of(lease: &ObservedLease, now: Timestamp) -> Option<&str> {
    let lock = &lease.lock;
    if !matches!(lock.phase(now), Phase::Paused { .. }) {
        return None;
    }
    Some(lock.term.as_ref()?.holder.as_str())
}

/// The change that this Lease needs. If several objects ask for a pause, the first by name gives the reason.
fn next_step(controller: &Controller, key: &Key) -> Option<Step> {
    let lease = controller.lease(key);
    let holder = lease
        .as_ref()
        .and_then(|lease| pause_of(lease, controller.context.connection.now()));
    let mut objects = controller.objects_of(key);
    objects.retain(|object| {
        object.spec.paused.is_some()
            && lease
                .as_ref()
                .is_none_or(|lease| lease.may_lock(&object.spec.stream_name))
    });
    let Some(object) = objects.iter().min_by_key(|object| &object.metadata.name) else {
        return Some(Step::Resume {
            holder: holder.filter(|holder| is_declared_pause(holder))?.to_owned(),
            stream: lease.as_ref()?.stream().to_owned(),
        });
    };
    let stream = &object.spec.stream_name;
    let reason = &object.spec.paused.as_ref()?.reason;
    let is_done = pause_holder(reason, DECLARED).is_ok_and(|own| holder == Some(own.as_str()));
    (!is_done).then(|| Step::Pause {
        stream: stream.clone(),
        reason: reason.clone(),
    })
}

/// Starts the change that this Lease needs, if there is one.
pub(crate) fn reconcile(controller: &Controller, lease: &Key) {
    if is_enabled(controller, lease) && next_step(controller, lease).is_some() {
        controller.pauses.queue.add(lease.clone());
    }
}

/// Carries out the changes, until dropped. Whoever writes next finds those that are left.
pub(crate) fn run(controller: &Controller) -> impl Future<Output = ()> {
    lock(&controller.pauses.problems).clear();
    // A change keeps its slot during a backoff, so only the turns limit them.
    controller
        .pauses
        .queue
        .run(usize::MAX, pending(), async move |key| {
            converge(controller, key, &controller.pauses.permits[&*key.namespace]).await;
            Action::AwaitChange
        })
}

/// Tries until the Lease needs no change any more.
async fn converge(controller: &Controller, key: &Key, permits: &Semaphore) {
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
        // Boxed, so that thousands of streams that wait for their turn keep no room for it.
        let result = Box::pin(apply_step(controller, key, &step, permits)).await;
        drop(permit);
        let delay = match result {
            Ok(Some(why)) => {
                report(controller, key, Some((Reason::LeaderDoesNotStop, why)));
                // A standby would take the lock if the leader stopped now.
                Duration::ZERO
            }
            Ok(None) => {
                report(controller, key, None);
                POLL_INTERVAL
            }
            Err(error) => {
                let reason = if matches!(error, LockError::Unknown(_)) {
                    Reason::Pausing
                } else {
                    Reason::RequestRefused
                };
                report(controller, key, Some((reason, error.to_string())));
                failures += 1;
                backoff(POLL_INTERVAL, MAX_BACKOFF, failures)
            }
        };
        let _ = timeout(delay, until_outdated(controller, key, &step)).await;
        last = Some(step);
    }
    report(controller, key, None);
}

async fn until_outdated(controller: &Controller, key: &Key, step: &Step) {
    while next_step(controller, key).as_ref() == Some(step) {
        sleep(POLL_INTERVAL).await;
    }
}

/// Returns an explanation if the leader has not stopped in time.
async fn apply_step(
    controller: &Controller,
    key: &Key,
    step: &Step,
    permits: &Semaphore,
) -> Result<Option<String>, LockError> {
    let (Step::Pause { stream, .. } | Step::Resume { stream, .. }) = step;
    let stream = StreamName::new(stream)?;
    if matches!(step, Step::Pause { .. }) && is_foreign(controller, key).await? {
        return Err(LockError::ActionRequired(FOREIGN.to_owned()));
    }
    let locks = service(controller, key, &stream)?;
    match step {
        Step::Pause { reason, .. } => {
            let holder = pause_holder(reason, DECLARED)?;
            let mut command = Command::for_any_stream(locks, stream, DECLARED).await?;
            let is_paused = || {
                let lease = controller.lease(key);
                lease.is_some_and(|lease| pause_of(&lease, controller.context.connection.now()).is_some())
            };
            let give_up = async {
                // Behind the pause of a person, the claim stays unless others need the turn. Without it, a standby would be next.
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

/// Without `--all-leases`, the watch does not report the Leases of other tools.
async fn is_foreign(controller: &Controller, key: &Key) -> Result<bool, LockError> {
    if let Some(lease) = controller.lease(key) {
        return Ok(lease.foreign.is_some());
    }
    let leases = Api::<ObservedLease>::namespaced(controller.context.client.clone(), &key.namespace);
    let lease = leases.get_opt(&key.name).await.map_err(explain)?;
    Ok(lease.is_some_and(|lease| lease.foreign.is_some()))
}

/// Asks the API server, because work must not start only because this replica's watch is late.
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
    let service = Arc::new(
        builder
            .naming(&naming)
            .build()
            .map_err(|error| LockError::ActionRequired(chain(&error)))?,
    );
    *known = Arc::downgrade(&service);
    Ok(service)
}

/// Has the statuses show a new problem. Only the first of its kind in a namespace is logged, because a missing Role affects all streams.
fn report(controller: &Controller, key: &Key, problem: Option<(Reason, String)>) {
    let mut problems = lock(&controller.pauses.problems);
    if problems.get(key) == problem.as_ref() {
        return;
    }
    problems.remove(key);
    if let Some((reason, why)) = problem {
        if !problems
            .iter()
            .any(|(other, (same, _))| other.namespace == key.namespace && *same == reason)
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

/// The condition `Ready` while the Lease differs from `spec.paused`. It is false, so that Helm and Flux wait. WHY shows its message too.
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
    if !is_wanted && !holder.is_some_and(is_declared_pause) {
        return None;
    }
    let key = &object.lease();
    let problem = lock(&controller.pauses.problems).get(key).cloned();
    match problem {
        _ if is_wanted && lease.is_some_and(|lease| lease.foreign.is_some()) => {
            Some((Reason::RequestRefused, FOREIGN.to_owned()))
        }
        _ if !is_enabled(controller, key) && next_step(controller, key).is_some() => {
            let text = "The operator neither starts nor ends pauses in this namespace. Add it to the chart's value operator.pause.namespaces.";
            Some((Reason::PauseNotEnabled, text.to_owned()))
        }
        Some((reason, why)) => Some((reason, format!("The operator keeps trying: {why}"))),
        None if is_wanted && holder.is_none() => Some((
            Reason::Pausing,
            "The operator is pausing the stream. Work may still run.".to_owned(),
        )),
        None => None,
    }
}
