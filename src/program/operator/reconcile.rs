//! Keeps the statuses up to date: looks at an object and its Lease, and writes the status if [`status`](super::status) says so.
//!
//! kube-runtime calls [`reconcile`] when the object or its Lease changes, after the delay that the last call returned, and after an
//! error. It never makes two calls for the same object at the same time.

use std::{convert::Infallible, future::Future, pin::pin, sync::Arc, time::Duration};

use futures_util::{
    FutureExt, Stream, StreamExt,
    future::{BoxFuture, Shared},
};
use jiff::Timestamp;
use k8s_openapi::NamespaceResourceScope;
use kube::{
    Resource, ResourceExt,
    api::DynamicObject,
    runtime::{
        controller::{Action, Config, Error, applier},
        reflector::{ObjectRef, Store},
    },
};
use tokio::time::Instant;

use super::{
    change,
    context::{Operator, write_params},
    crash_takeover, discovery, metadata, overdue, pause,
    requests::LONGEST_PAUSE,
    scope::Scope,
    slots::Slots,
    status::{WriteReason, reason_to_write, requeue_after, wanted},
    turns::Turns,
};
use crate::{
    LockError,
    crd::{CRASH_TAKEOVER, ChangeStreamLeader, ChangeStreamLeaderStatus},
    lease::is_terminating,
    lock::random_below,
    program::{
        observe::{
            lease::ObservedLease,
            resource::{self, lease_name_of},
            timeline::Gap,
        },
        targets,
    },
    support::{
        backoff::backoff,
        last_logged::{LOG_AGAIN, LastLogged},
        mutex::lock,
    },
};

/// The longest pause before an object that has not got a turn asks again.
const ASK_AGAIN: Duration = Duration::from_secs(1);
/// The pause after the first failure. After a conflict, the watch normally brings the newer version much earlier.
const FIRST_PAUSE: Duration = Duration::from_secs(2);
/// How long a stop waits for requests that were sent before.
const LAST_REQUESTS: Duration = Duration::from_secs(10);

/// Completes when the work should end.
pub(crate) type Stopping = Shared<BoxFuture<'static, ()>>;

/// The turns to write an `expirationTime` that is missing or has passed. After a start, hundreds are due at once, and must not delay
/// changes of leadership. All other refreshes cannot wait, and the budget limits them.
pub(crate) fn late_refreshes() -> Turns {
    Turns::new(10, Duration::from_millis(100))
}

/// Reconciles the Leases and objects of a scope until `stop` completes. Then it waits for the requests that it has sent.
pub(crate) async fn run(scope: Arc<Scope>, stop: Stopping) {
    // Wait for the first lists. Before that, a Lease may only seem to be missing.
    tokio::select! {
        () = scope.listed() => {}
        () = stop.clone() => return,
    }
    let (leases, objects) = scope.queues();
    let statuses = apply(
        &scope,
        scope.objects.clone(),
        objects.take_until(stop.clone()),
        reconcile,
    );
    let discovery = apply(
        &scope,
        scope.leases.locks.clone(),
        leases.take_until(stop.clone()),
        reconcile_lease,
    );
    let mut late = pin!(async {
        stop.await;
        tokio::time::sleep(LAST_REQUESTS).await;
    });
    tokio::select! {
        _ = async { tokio::join!(statuses, discovery) } => {}
        () = crash_takeover::watch_pods(&scope) => {}
        () = pause::run(&scope) => {}
        never = overdue::watch(&scope) => match never {},
        () = &mut late => tracing::warn!(target: targets::OPERATOR_RECONCILE, "stopping without waiting any longer for the API server"),
    }
}

/// Calls `reconcile` for each object of the queue.
async fn apply<K, F>(
    scope: &Arc<Scope>,
    store: Store<K>,
    queue: impl Stream<Item = Result<ObjectRef<K>, Infallible>>,
    reconcile: impl Fn(Arc<K>, Arc<Scope>) -> F,
) where
    K: Resource<Scope = NamespaceResourceScope, DynamicType = ()> + Clone + 'static,
    F: Future<Output = kube::Result<Action>> + Send + 'static,
{
    let slots = Arc::new(Slots::default());
    let timed = |object: Arc<K>, scope: Arc<Scope>| {
        let (begun, key) = (Instant::now(), ObjectRef::from_obj(&*object).erase());
        let (slots, result) = (Arc::clone(&slots), reconcile(object, Arc::clone(&scope)));
        async move {
            let Some(_slot) = slots.take(key.namespace.clone()) else {
                return Ok(Action::requeue(random_below(ASK_AGAIN)));
            };
            let result = match ignore_missing(result.await) {
                // Not an error: somebody else was faster.
                Err(kube::Error::Api(status)) if status.code == 409 => Ok(retry(&scope.operator, key)),
                result => result.inspect(|_| {
                    lock(&scope.operator.failures).remove(&key);
                }),
            };
            scope.operator.metrics.reconciled(begun.elapsed(), result.is_ok());
            result
        }
        .boxed()
    };
    let pause = |object: Arc<K>, _: &kube::Error, scope: Arc<Scope>| {
        retry(&scope.operator, ObjectRef::from_obj(&*object).erase())
    };
    // A single namespace gets half of the slots. Its other objects can wait in kube's queue, and need not ask again.
    let concurrency = if scope.namespace.is_some() {
        Slots::ALL / 2
    } else {
        Slots::ALL
    };
    let config = Config::default().concurrency(concurrency);
    let mut results = pin!(applier(timed, pause, Arc::clone(scope), store, queue, config));
    let mut logged = LastLogged::default();
    while let Some(result) = results.next().await {
        match result {
            // Log only one of them, because thousands may fail for the same reason.
            Err(Error::ReconcilerFailed(error, object))
                if !is_logged(&error) && logged.is_due((), LOG_AGAIN) =>
            {
                tracing::warn!(target: targets::OPERATOR_RECONCILE, %object, error = crate::lock::chain(&error), "could not reconcile this object, and maybe others. Trying again");
            }
            // It was deleted before it could be reconciled again.
            Err(Error::ObjectNotFound(object)) => {
                lock(&scope.operator.failures).remove(&*object);
            }
            _ => {}
        }
    }
}

/// Whether [`requests`](super::requests) has logged this error.
fn is_logged(error: &kube::Error) -> bool {
    match error {
        kube::Error::Api(_) => true,
        kube::Error::Service(error) => matches!(error.downcast_ref(), Some(LockError::ActionRequired(_))),
        _ => false,
    }
}

fn retry(operator: &Operator, object: ObjectRef<DynamicObject>) -> Action {
    let mut failures = lock(&operator.failures);
    let failed = failures.entry(object).or_default();
    *failed += 1;
    Action::requeue(backoff(FIRST_PAUSE, LONGEST_PAUSE, *failed))
}

/// It is not an error if the object or its namespace is gone.
fn ignore_missing(result: kube::Result<Action>) -> kube::Result<Action> {
    match result {
        Err(kube::Error::Api(status)) if status.code == 404 || is_terminating(&status) => {
            Ok(Action::await_change())
        }
        result => result,
    }
}

async fn reconcile_lease(lease: Arc<ObservedLease>, scope: Arc<Scope>) -> kube::Result<Action> {
    pause::reconcile(&scope, &*lease, &lease.name_any());
    // If the release fails, the stream must still be shown.
    let released = crash_takeover::reconcile(&lease, &scope).await;
    released.and(discovery::reconcile(lease, scope).await)
}

/// Reconciles an object: its status has to show its Lease.
async fn reconcile(object: Arc<ChangeStreamLeader>, scope: Arc<Scope>) -> kube::Result<Action> {
    let operator = &scope.operator;
    let lease_name = lease_name_of(&object);
    pause::reconcile(&scope, &*object, &lease_name);
    let policy = object.spec.status_policy.unwrap_or(operator.args.status_policy());
    let before = object.status.clone().unwrap_or_default();
    let compare = |lease: &Option<Arc<ObservedLease>>, as_of: Option<Timestamp>| {
        let now = operator.connection.now();
        let mut wanted = wanted(&object, lease.clone(), policy, as_of.unwrap_or(now));
        if let Some(condition) = lease
            .as_ref()
            .and_then(|lease| crash_takeover::condition(&scope, lease, now))
        {
            let condition = condition.after(resource::condition(&before, CRASH_TAKEOVER).as_ref());
            resource::add_condition(&mut wanted, CRASH_TAKEOVER, &condition);
        }
        pause::show(&scope, &object, lease.as_deref(), &mut wanted, now);
        let reason = reason_to_write(&before, &wanted, now);
        (wanted, reason)
    };

    let key = ObjectRef::new(&lease_name).within(&object.namespace().unwrap_or_default());
    let mut lease = scope.leases.locks.get(&key);
    let (mut wanted, mut reason) = compare(&lease, None);
    let becomes_overdue = overdue::is_shown(&wanted) && !overdue::is_shown(&before);
    if becomes_overdue && !lock(&operator.overdue).take(Instant::now()) {
        // All other changes are still written at once.
        let overdue_at = lease.as_ref().and_then(|lease| lease.lock.overdue_at());
        let just_before = overdue_at.and_then(|at| at.checked_sub(Duration::from_nanos(1)).ok());
        (wanted, reason) = compare(&lease, just_before);
    }
    let is_in_doubt =
        |lease| reason.is_some() && may_be_outdated(lease, &before, &wanted, operator.connection.now());
    if lease.as_deref().is_none_or(is_in_doubt) {
        lease = read(&scope, &object, &lease_name, lease).await?;
        (wanted, reason) = compare(&lease, None);
    }

    if discovery::delete_if_obsolete(&object, lease.is_some(), &scope).await? {
        return Ok(Action::await_change());
    }
    let key = ObjectRef::from_obj(&*object);
    if reason.is_some() {
        lock(&operator.budget).reserve(&key, &mut wanted);
    }
    // If the budget leaves the status without an `expirationTime`, a refresh has nothing to write, except maybe the lag.
    if reason == Some(WriteReason::Refresh) && wanted.expiration_time == before.expiration_time {
        reason = reason_to_write(&before, &wanted, operator.connection.now());
    }
    if reason == Some(WriteReason::Lag) && !lock(&operator.budget).take_lag(Instant::now().into_std()) {
        scope.update_budget(&key);
        reason = None;
    }
    let mut shown = before.clone();
    if let Some(reason) = reason {
        let is_late = before
            .expiration_time
            .as_ref()
            .is_none_or(|expires| expires.0 <= operator.connection.now());
        if reason == WriteReason::Refresh && is_late && !lock(&operator.late_refreshes).take(Instant::now()) {
            scope.update_budget(&key);
            return Ok(Action::requeue(random_below(ASK_AGAIN)));
        }
        let written = write(&scope, &object, &wanted, reason).await;
        written.inspect_err(|_| scope.update_budget(&key))?;
        if reason == WriteReason::Change {
            change::report(operator, &object, &before, &wanted, lease.as_deref()).await;
        }
        shown = wanted;
    }
    let next = requeue_after(&shown, lease.as_deref(), operator.connection.now());
    Ok(next.map_or_else(Action::await_change, Action::requeue))
}

/// Whether to read the Lease again. If it seems to be overdue or expired, or if the status shows a newer version, the watch may be late.
fn may_be_outdated(
    lease: &ObservedLease,
    shown: &ChangeStreamLeaderStatus,
    wanted: &ChangeStreamLeaderStatus,
    now: Timestamp,
) -> bool {
    resource::version(shown) > Some(lease.version) || overdue::is_shown(wanted) || lease.lock.has_expired(now)
}

/// The Lease as it is now. `known` is the version from the watch.
async fn read(
    scope: &Scope,
    object: &ChangeStreamLeader,
    name: &str,
    known: Option<Arc<ObservedLease>>,
) -> kube::Result<Option<Arc<ObservedLease>>> {
    let Some(mut lease) = scope.api::<ObservedLease>(object).get_opt(name).await? else {
        return Ok(None);
    };
    Ok(Some(match known {
        Some(known) if known.version == lease.version => known,
        Some(known) => {
            lease.lock.follow(&known.lock, Gap::Unknown);
            Arc::new(lease)
        }
        None => Arc::new(lease),
    }))
}

async fn write(
    scope: &Scope,
    object: &ChangeStreamLeader,
    status: &ChangeStreamLeaderStatus,
    reason: WriteReason,
) -> kube::Result<()> {
    // It has the object's resourceVersion. So if another replica has written in the meantime, this fails.
    let objects = scope.api::<ChangeStreamLeader>(object);
    let mut object = metadata::for_writing(object, &objects).await?;
    object.status = Some(status.clone());
    objects
        .replace_status(&object.name_any(), &write_params(), &object)
        .await?;
    scope.operator.metrics.wrote(reason);
    Ok(())
}
