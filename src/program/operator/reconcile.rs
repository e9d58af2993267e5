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
    cached_object::CachedObject,
    change,
    context::write_params,
    controller::Controller,
    crash_takeover, discovery,
    limiter::OVERDUE_PER_SECOND,
    pause,
    plan::{Facts, Priority, is_overdue, lacks_expiry, plan, requeue_after},
    work_queue::{Action, Key},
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
const CONCURRENCY: usize = 100;
/// The longest pause before a late refresh that was not admitted asks again.
const LATE_REFRESH_RETRY: Duration = Duration::from_secs(1);
/// How long a stop waits for requests that were sent before.
const DRAIN_TIMEOUT: Duration = Duration::from_secs(10);

/// Completes when the work should end.
pub(crate) type StopSignal = Shared<BoxFuture<'static, ()>>;

/// When to look again if nothing changes.
type ReconcileResult = kube::Result<Option<Duration>>;

/// Reconciles the Leases and objects of a scope until `stop` completes. Then it waits for the requests that it has sent.
pub(crate) async fn run(controller: &Controller, stop: StopSignal) {
    // Wait for the first lists. Before that, a Lease may only seem to be missing.
    tokio::select! {
        () = controller.synced() => {}
        () = stop.clone() => return,
    }
    let statuses = controller.object_queue.run(
        CONCURRENCY,
        stop.clone(),
        with_error_policy(controller, &controller.objects, reconcile),
    );
    let leases = with_error_policy(controller, &controller.leases.locks, reconcile_lease);
    let leases = controller.lease_queue.run(CONCURRENCY, stop.clone(), leases);
    let pauses = pause::run(controller);
    controller.enqueue_all();
    let drain_timeout = async {
        stop.await;
        tokio::time::sleep(DRAIN_TIMEOUT).await;
    };
    tokio::select! {
        _ = async { tokio::join!(statuses, leases) } => {}
        () = crash_takeover::watch_pods(controller) => {}
        () = pauses => {}
        () = enqueue_overdue(controller) => {}
        () = backfill_expires(controller) => {}
        () = drain_timeout => tracing::warn!(target: targets::OPERATOR_RECONCILE, "stopping without waiting any longer for the API server"),
    }
}

/// Queues the objects whose leaders have become overdue, until dropped. No event tells of that, because the Lease stays the same.
///
/// One pass each second is much cheaper than a timer for each stream, which would reconcile all healthy ones too. A timer would also miss
/// some, because a renewal may arrive late.
async fn enqueue_overdue(controller: &Controller) {
    loop {
        tokio::time::sleep(Duration::from_secs(1)).await;
        let now = controller.context.connection.now();
        let leases = controller
            .leases
            .locks
            .state_filter(|lease| is_overdue(lease, now));
        let unshown = leases
            .iter()
            .flat_map(|lease| controller.objects_of(&Key::of(&**lease)))
            .filter(|object| object.status.holder_identity.is_some() && object.state != Some(State::Overdue));
        for object in unshown.take(OVERDUE_PER_SECOND.into()) {
            controller.object_queue.add(Key::of(&*object));
        }
    }
}

/// Queues the objects whose column EXPIRES is empty as soon as the CRD has its field, until dropped. Their own timers may be hours away.
async fn backfill_expires(controller: &Controller) {
    let probe = &controller.context.crd_probe;
    let mut has_expires = probe.subscribe();
    let unfilled = || {
        controller
            .objects
            .state_filter(|object| lacks_expiry(&object.status))
    };
    loop {
        // The time and the object are random, so that a namespace or an object whose writes fail does not get every dry run.
        let _ = timeout(random_below(Duration::from_secs(4)), has_expires.changed()).await;
        while *has_expires.borrow_and_update() {
            for object in unfilled() {
                controller.object_queue.resync(Key::of(&*object));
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
            let _ = write_status(controller, &object, &status, dry_run).await;
        }
    }
}

/// The work of a queue: reconciles the latest version in the store, and deals with errors.
fn with_error_policy<K: Resource<DynamicType = ()> + Clone + 'static>(
    controller: &Controller,
    store: &Store<K>,
    reconcile: impl AsyncFn(&Controller, &K) -> ReconcileResult,
) -> impl AsyncFn(&Key) -> Action {
    let logged = Mutex::new(LastLogged::default());
    async move |key| {
        let (begun, object) = (Instant::now(), key.to_ref());
        let Some(stored) = store.get(&object) else {
            return Action::AwaitChange;
        };
        let span = tracing::debug_span!(target: targets::OPERATOR_RECONCILE, "reconcile", %object);
        let reconciled = reconcile(controller, &stored).instrument(span.clone()).await;
        let _entered = span.enter();
        tracing::debug!(
            target: targets::OPERATOR_RECONCILE,
            duration_ms = i64::try_from(begun.elapsed().as_millis()).ok(),
            error = reconciled.as_ref().err().map(|error| crate::lock::chain(error)),
            "reconciled"
        );
        let (action, is_ok) = match reconciled {
            Ok(delay) => (delay.map_or(Action::AwaitChange, Action::Requeue), true),
            // It is not an error if the object or its namespace is gone, or if somebody else was faster.
            Err(kube::Error::Api(status)) if status.code == 404 || is_terminating(&status) => {
                (Action::AwaitChange, true)
            }
            Err(kube::Error::Api(status)) if status.code == 409 => (Action::RequeueWithBackoff, true),
            Err(error) => {
                // Log only one of them, because thousands may fail for the same reason.
                if !is_logged(&error) && lock(&logged).is_due((), LOG_AGAIN) {
                    tracing::warn!(target: targets::OPERATOR_RECONCILE, %object, error = crate::lock::chain(&error), "could not reconcile this object, and maybe others. Trying again");
                }
                (Action::RequeueWithBackoff, false)
            }
        };
        controller.context.metrics.reconciled(begun.elapsed(), is_ok);
        action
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

async fn reconcile_lease(controller: &Controller, lease: &ObservedLease) -> ReconcileResult {
    pause::reconcile(controller, &Key::of(lease));
    // If the release fails, the stream must still be shown.
    let released = crash_takeover::reconcile(lease, controller).await;
    released.and(discovery::reconcile(controller, lease).await)
}

/// Reconciles an object: its status has to show its Lease.
async fn reconcile(controller: &Controller, object: &CachedObject) -> ReconcileResult {
    let (context, key, lease_key) = (&controller.context, Key::of(object), object.lease());
    pause::reconcile(controller, &lease_key);
    let mut lease = controller.lease(&lease_key);
    let own_lease = lease
        .as_ref()
        .filter(|lease| lease.may_lock(&object.spec.stream_name));
    let defers_overdue = object.state != Some(State::Overdue)
        && own_lease.is_some_and(|lease| is_overdue(lease, context.connection.now()))
        && !lock(&context.limiter).admit_overdue(Instant::now());
    let policy = match object.spec.status_policy {
        // A lag that can never be written again would soon be wrong.
        _ if context.args.status_writes_per_second == 0 => StatusPolicy::TransitionsOnly,
        own => own.unwrap_or(context.args.status_policy()),
    };
    let plan_for = |lease: Option<&Arc<ObservedLease>>| {
        let now = context.connection.now();
        let facts = Facts {
            now,
            policy,
            is_over_budget: lease.is_some_and(|lease| is_over_budget(controller, &key, lease)),
            crd_has_expires: context.crd_probe.has_expires(),
            crash_takeover: lease.and_then(|lease| crash_takeover::condition(controller, lease, now)),
            unmet_pause: pause::condition(controller, object, lease.map(Arc::as_ref), now),
            defers_overdue,
        };
        plan(object, lease, facts)
    };
    let plan = match lease.as_ref().map(|lease| plan_for(Some(lease))) {
        Some(plan) if !plan.needs_live_read => plan,
        _ => {
            lease = read_live_lease(controller, object, &lease_key.name, lease).await?;
            plan_for(lease.as_ref())
        }
    };
    if discovery::delete_if_obsolete(object, lease.as_deref(), controller).await? {
        return Ok(None);
    }
    let shown = match plan.priority {
        Some(priority) if lock(&context.limiter).admit(priority, Instant::now()) => {
            lock(&context.limiter).record(&key, Some(&plan.status));
            let written = write_status(controller, object, &plan.status, write_params()).await;
            written.inspect_err(|_| controller.update_budget(&key))?;
            context.metrics.wrote(priority);
            change::report(context, object, &plan).await;
            &plan.status
        }
        Some(Priority::LateRefresh) => return Ok(Some(random_below(LATE_REFRESH_RETRY))),
        _ => &object.status,
    };
    Ok(requeue_after(shown, lease.as_deref(), context.connection.now()))
}

fn is_over_budget(controller: &Controller, object: &Key, lease: &ObservedLease) -> bool {
    let (limiter, ttl) = (&controller.context.limiter, lease.duration.unwrap_or_default());
    if lease.foreign.is_none() {
        return lock(limiter).is_over_budget(object, ttl, Instant::now());
    }
    // Without a watch, the operator would have to poll for the renewal.
    controller.lease(&Key::of(lease)).is_none()
        || !lock(limiter).has_room_for_foreign(object, ttl, Instant::now())
}

/// The Lease as it is now. `known` is the version from the watch.
async fn read_live_lease(
    controller: &Controller,
    object: &CachedObject,
    name: &str,
    cached: Option<Arc<ObservedLease>>,
) -> kube::Result<Option<Arc<ObservedLease>>> {
    let Some(mut lease) = controller.api::<ObservedLease>(object).get_opt(name).await? else {
        return Ok(None);
    };
    Ok(Some(match cached {
        Some(cached) if cached.version == lease.version => cached,
        Some(cached) => {
            lease.lock.follow(&cached.lock, Gap::Unknown);
            Arc::new(lease)
        }
        None => Arc::new(lease),
    }))
}

async fn write_status(
    controller: &Controller,
    object: &CachedObject,
    status: &ChangeStreamLeaderStatus,
    params: PostParams,
) -> kube::Result<()> {
    // It has the object's resourceVersion. So if another replica has written in the meantime, this fails.
    let objects = controller.api::<ChangeStreamLeader>(object);
    let mut object = object.for_writing(&objects).await?;
    object.status = Some(status.clone());
    let stored = objects
        .replace_status(&object.name_any(), &params, &object)
        .await?;
    if status.expires.is_some() {
        let is_kept = stored.status.is_some_and(|stored| stored.expires.is_some());
        controller.context.crd_probe.record(is_kept, Instant::now());
    }
    Ok(())
}
