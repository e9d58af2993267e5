//! Keeps the statuses up to date: looks at an object and its Lease, and carries out the [`plan`] as far as the limiter allows.

use std::{
    sync::{Arc, Mutex},
    time::Duration,
};

use futures_util::future::{BoxFuture, Shared};
use kube::{Resource, ResourceExt, api::PostParams, runtime::reflector::Store};
use tokio::time::{Instant, timeout};
use tracing::Instrument;

use super::{
    change,
    context::write_params,
    crash_takeover, discovery,
    entry::Entry,
    limiter::OVERDUE_PER_SECOND,
    pause,
    plan::{Facts, Priority, is_overdue, lacks_expiry, plan, requeue_after},
    queue::{Again, Key},
    scope::Scope,
};
use crate::{
    LockError,
    crd::{ChangeStreamLeader, ChangeStreamLeaderStatus, StatusPolicy},
    lease::is_terminating,
    lock::random_below,
    program::{
        observe::{lease::ObservedLease, timeline::Gap, work::State},
        targets,
    },
    support::{
        last_logged::{LOG_AGAIN, LastLogged},
        mutex::lock,
    },
};

/// How many objects are reconciled at the same time, and how many Leases. A single namespace gets half of that.
const SLOTS: usize = 100;
/// The longest pause before a late refresh that was not admitted asks again.
const ASK_AGAIN: Duration = Duration::from_secs(1);
/// How long a stop waits for requests that were sent before.
const LAST_REQUESTS: Duration = Duration::from_secs(10);

/// Completes when the work should end.
pub(crate) type Stopping = Shared<BoxFuture<'static, ()>>;

/// When to look again if nothing changes.
type Reconciled = kube::Result<Option<Duration>>;

/// Reconciles the Leases and objects of a scope until `stop` completes. Then it waits for the requests that it has sent.
pub(crate) async fn run(scope: &Scope, stop: Stopping) {
    // Wait for the first lists. Before that, a Lease may only seem to be missing.
    tokio::select! {
        () = scope.listed() => {}
        () = stop.clone() => return,
    }
    let statuses = scope
        .object_queue
        .run(SLOTS, stop.clone(), job(scope, &scope.objects, reconcile));
    let leases = job(scope, &scope.leases.locks, reconcile_lease);
    let leases = scope.lease_queue.run(SLOTS, stop.clone(), leases);
    let pauses = pause::run(scope);
    scope.reconcile_all();
    let late = async {
        stop.await;
        tokio::time::sleep(LAST_REQUESTS).await;
    };
    tokio::select! {
        _ = async { tokio::join!(statuses, leases) } => {}
        () = crash_takeover::watch_pods(scope) => {}
        () = pauses => {}
        () = find_overdue(scope) => {}
        () = fill_expires(scope) => {}
        () = late => tracing::warn!(target: targets::OPERATOR_RECONCILE, "stopping without waiting any longer for the API server"),
    }
}

/// Queues the objects whose leaders have become overdue, until dropped. No event tells of that, because the Lease stays the same.
///
/// One pass each second is much cheaper than a timer for each stream, which would reconcile all healthy ones too. A timer would also miss
/// some, because a renewal may arrive late.
async fn find_overdue(scope: &Scope) {
    loop {
        tokio::time::sleep(Duration::from_secs(1)).await;
        let now = scope.operator.connection.now();
        let leases = scope.leases.locks.state_filter(|lease| is_overdue(lease, now));
        let unshown = leases
            .iter()
            .flat_map(|lease| scope.objects_of(&Key::of(&**lease)))
            .filter(|object| object.status.holder_identity.is_some() && object.state != Some(State::Overdue));
        for object in unshown.take(OVERDUE_PER_SECOND.into()) {
            scope.object_queue.add(Key::of(&*object));
        }
    }
}

/// Queues the objects whose column EXPIRES is empty as soon as the CRD has its field, until dropped. Their own timers may be hours away.
async fn fill_expires(scope: &Scope) {
    let probe = &scope.operator.crd_probe;
    let mut has_expires = probe.subscribe();
    let unfilled = || scope.objects.state_filter(|object| lacks_expiry(&object.status));
    loop {
        // The time and the object are random, so that a namespace or an object whose writes fail does not get every dry run.
        let _ = timeout(random_below(Duration::from_secs(4)), has_expires.changed()).await;
        while *has_expires.borrow_and_update() {
            for object in unfilled() {
                scope.object_queue.recheck(Key::of(&*object));
            }
            let _ = has_expires.changed().await;
        }
        if let Some(object) = fastrand::choice(unfilled())
            && probe.admit(Instant::now())
        {
            let status = ChangeStreamLeaderStatus {
                expires: Some("never".to_owned()),
                ..object.status.clone()
            };
            let dry_run = PostParams {
                dry_run: true,
                ..write_params()
            };
            // The client logs a refusal, and the next dry run is the retry.
            let _ = write(scope, &object, &status, dry_run).await;
        }
    }
}

/// The work of a queue: reconciles the latest version in the store, and deals with errors.
fn job<K: Resource<DynamicType = ()> + Clone + 'static>(
    scope: &Scope,
    store: &Store<K>,
    reconcile: impl AsyncFn(&Scope, &K) -> Reconciled,
) -> impl AsyncFn(&Key) -> Again {
    let logged = Mutex::new(LastLogged::default());
    async move |key| {
        let (begun, object) = (Instant::now(), key.to_ref());
        let Some(stored) = store.get(&object) else {
            return Again::Never;
        };
        let span = tracing::debug_span!(target: targets::OPERATOR_RECONCILE, "reconcile", %object);
        let reconciled = reconcile(scope, &stored).instrument(span.clone()).await;
        let _entered = span.enter();
        tracing::debug!(
            target: targets::OPERATOR_RECONCILE,
            duration_ms = i64::try_from(begun.elapsed().as_millis()).ok(),
            error = reconciled.as_ref().err().map(|error| crate::lock::chain(error)),
            "reconciled"
        );
        let (again, is_ok) = match reconciled {
            Ok(delay) => (delay.map_or(Again::Never, Again::After), true),
            // It is not an error if the object or its namespace is gone, or if somebody else was faster.
            Err(kube::Error::Api(status)) if status.code == 404 || is_terminating(&status) => {
                (Again::Never, true)
            }
            Err(kube::Error::Api(status)) if status.code == 409 => (Again::AfterBackoff, true),
            Err(error) => {
                // Log only one of them, because thousands may fail for the same reason.
                if !is_logged(&error) && lock(&logged).is_due((), LOG_AGAIN) {
                    tracing::warn!(target: targets::OPERATOR_RECONCILE, %object, error = crate::lock::chain(&error), "could not reconcile this object, and maybe others. Trying again");
                }
                (Again::AfterBackoff, false)
            }
        };
        scope.operator.metrics.reconciled(begun.elapsed(), is_ok);
        again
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

async fn reconcile_lease(scope: &Scope, lease: &ObservedLease) -> Reconciled {
    pause::reconcile(scope, &Key::of(lease));
    // If the release fails, the stream must still be shown.
    let released = crash_takeover::reconcile(lease, scope).await;
    released.and(discovery::reconcile(scope, lease).await)
}

/// Reconciles an object: its status has to show its Lease.
async fn reconcile(scope: &Scope, object: &Entry) -> Reconciled {
    let (operator, key, lease_key) = (&scope.operator, Key::of(object), object.lease());
    pause::reconcile(scope, &lease_key);
    let mut lease = scope.lease(&lease_key);
    let own_lease = lease
        .as_ref()
        .filter(|lease| lease.may_lock(&object.spec.stream_name));
    let defers_overdue = object.state != Some(State::Overdue)
        && own_lease.is_some_and(|lease| is_overdue(lease, operator.connection.now()))
        && !lock(&operator.limiter).admit_overdue(Instant::now());
    let policy = match object.spec.status_policy {
        // A lag that can never be written again would soon be wrong.
        _ if operator.args.status_writes_per_second == 0 => StatusPolicy::TransitionsOnly,
        own => own.unwrap_or(operator.args.status_policy()),
    };
    let plan_for = |lease: Option<&Arc<ObservedLease>>| {
        let now = operator.connection.now();
        let facts = Facts {
            now,
            policy,
            is_over_budget: lease.is_some_and(|lease| is_over_budget(scope, &key, lease)),
            crd_has_expires: operator.crd_probe.has_expires(),
            crash_takeover: lease.and_then(|lease| crash_takeover::condition(scope, lease, now)),
            unmet_pause: pause::condition(scope, object, lease.map(Arc::as_ref), now),
            defers_overdue,
        };
        plan(object, lease, facts)
    };
    let plan = match lease.as_ref().map(|lease| plan_for(Some(lease))) {
        Some(plan) if !plan.is_in_doubt => plan,
        _ => {
            lease = read(scope, object, &lease_key.name, lease).await?;
            plan_for(lease.as_ref())
        }
    };
    if discovery::delete_if_obsolete(object, lease.as_deref(), scope).await? {
        return Ok(None);
    }
    let shown = match plan.priority {
        Some(priority) if lock(&operator.limiter).admit(priority, Instant::now()) => {
            lock(&operator.limiter).record(&key, Some(&plan.status));
            let written = write(scope, object, &plan.status, write_params()).await;
            written.inspect_err(|_| scope.update_budget(&key))?;
            operator.metrics.wrote(priority);
            change::report(operator, object, &plan).await;
            &plan.status
        }
        Some(Priority::LateRefresh) => return Ok(Some(random_below(ASK_AGAIN))),
        _ => &object.status,
    };
    Ok(requeue_after(shown, lease.as_deref(), operator.connection.now()))
}

fn is_over_budget(scope: &Scope, object: &Key, lease: &ObservedLease) -> bool {
    let (limiter, ttl) = (&scope.operator.limiter, lease.duration.unwrap_or_default());
    if lease.foreign.is_none() {
        return lock(limiter).is_over_budget(object, ttl, Instant::now());
    }
    // Without a watch, the operator would have to poll for the renewal.
    scope.lease(&Key::of(lease)).is_none() || !lock(limiter).has_room_for_foreign(object, ttl, Instant::now())
}

/// The Lease as it is now. `known` is the version from the watch.
async fn read(
    scope: &Scope,
    object: &Entry,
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
    object: &Entry,
    status: &ChangeStreamLeaderStatus,
    params: PostParams,
) -> kube::Result<()> {
    // It has the object's resourceVersion. So if another replica has written in the meantime, this fails.
    let objects = scope.api::<ChangeStreamLeader>(object);
    let mut object = object.for_writing(&objects).await?;
    object.status = Some(status.clone());
    let stored = objects
        .replace_status(&object.name_any(), &params, &object)
        .await?;
    if status.expires.is_some() {
        let is_kept = stored.status.is_some_and(|stored| stored.expires.is_some());
        scope.operator.crd_probe.record(is_kept, Instant::now());
    }
    Ok(())
}
