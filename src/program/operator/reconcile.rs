//! The two reconcilers: [`reconcile`] for a `ChangeStreamLeader`, and [`reconcile_lease`] for a Lease. [`with_error_policy`] handles their errors.
//!
//! This file does the I/O. [`plan()`] decides what a status says, and [`controller`](super::controller) calls the reconcilers.

use std::{sync::Arc, time::Duration};

use kube::{Resource, ResourceExt, runtime::reflector::Store};
use tokio::time::Instant;
use tracing::Instrument;

use super::{
    cached_object::CachedObject,
    context::write_params,
    controller::Controller,
    crash_takeover, discovery, pause,
    plan::{Facts, Plan, Priority, plan, requeue_after},
    work_queue::{Action, Key},
};
use crate::{
    LockError,
    crd::{ChangeStreamLeader, StatusPolicy},
    lease::is_terminating,
    lock::random_below,
    program::{
        observe::{get_if_exists, lease::ObservedLease, state::StreamState, timeline::Gap},
        targets,
    },
    support::{last_logged::LOG_AGAIN, mutex::lock},
};

/// The longest delay before the retry of a late refresh that the limiter has rejected.
const LATE_REFRESH_RETRY: Duration = Duration::from_secs(1);

/// Makes the status of a `ChangeStreamLeader` show its Lease: gathers the facts, plans the status, and writes it if the limiter allows.
pub(super) async fn reconcile(controller: &Controller, object: Arc<CachedObject>) -> kube::Result<Action> {
    let (context, object) = (&controller.context, &*object);
    pause::reconcile(controller, &object.lease());

    // Find the Lease. A change to `Overdue` needs a permit of the limiter, and has to wait if there is none.
    let cached = controller.lease(&object.lease());
    let defers_overdue = cached.as_ref().is_some_and(|lease| {
        object.state != Some(StreamState::Overdue)
            && lease.may_lock(&object.spec.stream_name)
            && lease.lock.is_overdue(context.connection.now())
            && !lock(&context.limiter).admit_overdue(Instant::now())
    });
    let mut lease = match cached.clone() {
        None => read_lease(controller, object, None).await?,
        cached => cached,
    };
    if let Some(lease) = &lease {
        crash_takeover::keep_reviewing(controller, lease);
    }

    // Gather the facts, and plan.
    let plan_for = |lease: Option<&Arc<ObservedLease>>| {
        let facts = gather_facts(controller, object, lease.map(Arc::as_ref), defers_overdue);
        plan(object, lease, facts)
    };
    let mut plan = plan_for(lease.as_ref());
    // Only the plan tells whether a write would rest on a cache that may be stale. Reading first would cost a request each time.
    if cached.is_some() && plan.needs_live_read {
        lease = read_lease(controller, object, cached).await?;
        plan = plan_for(lease.as_ref());
    }

    // Write, unless the object has to go.
    if discovery::delete_if_obsolete(object, lease.as_deref(), controller).await? {
        return Ok(Action::AwaitChange);
    }
    let shown = match plan.priority {
        Some(priority) if lock(&context.limiter).admit(priority, Instant::now()) => {
            write_status(controller, object, &plan).await?;
            report_changes(controller, object, &plan).await;
            &plan.status
        }
        Some(Priority::LateRefresh) => return Ok(Action::Requeue(random_below(LATE_REFRESH_RETRY))),
        _ => &object.status,
    };
    let delay = requeue_after(shown, lease.as_deref(), context.connection.now());
    Ok(delay.map_or(Action::AwaitChange, Action::Requeue))
}

/// Reads the Lease from the API server. A comparison with `cached` tells how the previous leadership ended.
async fn read_lease(
    controller: &Controller,
    object: &CachedObject,
    cached: Option<Arc<ObservedLease>>,
) -> kube::Result<Option<Arc<ObservedLease>>> {
    let live = get_if_exists(&controller.api::<ObservedLease>(object), &object.lease().name).await?;
    Ok(live.map(|mut live| match cached {
        Some(cached) if cached.version == live.version => cached,
        Some(cached) => {
            live.lock.follow(&cached.lock, Gap::Unknown);
            Arc::new(live)
        }
        None => Arc::new(live),
    }))
}

/// Reads the other inputs of a status from the operator's memory. This changes nothing, and sends no request.
fn gather_facts(
    controller: &Controller,
    object: &CachedObject,
    lease: Option<&ObservedLease>,
    defers_overdue: bool,
) -> Facts {
    let context = &controller.context;
    let now = context.connection.now();
    let policy = match context.args.status_writes_per_second {
        // With a write budget of 0, omit `lagSeconds`: it could not be refreshed.
        0 => StatusPolicy::TransitionsOnly,
        _ => object.spec.status_policy.unwrap_or(context.args.status_policy),
    };
    let is_over_budget = lease.is_some_and(|lease| {
        let (limiter, key) = (lock(&context.limiter), Key::of(object));
        let ttl = lease.duration.unwrap_or_default();
        match lease.foreign {
            None => limiter.is_over_budget(&key, ttl, Instant::now()),
            // A foreign Lease that is not cached is not watched, so each refresh would need a read as well.
            Some(_) if controller.lease(&Key::of(lease)).is_none() => true,
            Some(_) => !limiter.has_room_for_foreign(&key, ttl, Instant::now()),
        }
    });
    Facts {
        now,
        policy,
        is_over_budget,
        crash_takeover: lease.and_then(|lease| crash_takeover::condition(controller, object, lease, now)),
        unmet_pause: pause::condition(controller, object, lease, now),
        defers_overdue,
    }
}

async fn write_status(controller: &Controller, object: &CachedObject, plan: &Plan) -> kube::Result<()> {
    let (key, objects) = (Key::of(object), controller.api::<ChangeStreamLeader>(object));
    // Reserve the budget before the write, so that concurrent reconciles do not spend it twice.
    lock(&controller.context.limiter).record(&key, Some(&plan.status));
    let write = async {
        // The request carries the cached resourceVersion, so it fails with a conflict if the object has changed since.
        let mut object = object.for_writing(&objects).await?;
        object.status = Some(plan.status.clone());
        objects.replace_status(&key.name, &write_params(), &object).await
    };
    write.await.inspect_err(|_| controller.update_budget(&key))?;
    let reason = match plan.priority {
        Some(Priority::Change) => "change",
        _ => "refresh",
    };
    let writes = &controller.context.metrics.status_writes;
    writes.get_or_create(&[("reason", reason.to_owned())]).inc();
    Ok(())
}

/// Reports the changes that a written status shows, in the log and as Kubernetes Events.
async fn report_changes(controller: &Controller, object: &CachedObject, plan: &Plan) {
    for change in &plan.events {
        tracing::info!(
            target: targets::OPERATOR_CHANGE, stream = object.spec.stream_name,
            namespace = object.namespace(),
            lease = plan.status.lease_name,
            holder = plan.status.holder_identity,
            token = plan.status.fencing_token,
            reason = change.reason,
            "{}",
            change.text
        );
        controller.context.publish(change, &object.object_ref(&())).await;
    }
}

/// Enqueues a pending pause or resume, releases the lock of a crashed leader, and creates a missing object or deletes an unused Lease.
pub(super) async fn reconcile_lease(
    controller: &Controller,
    lease: Arc<ObservedLease>,
) -> kube::Result<Action> {
    pause::reconcile(controller, &Key::of(&*lease));
    // Run discovery even if the release fails, so that the stream still gets its object.
    let released = crash_takeover::reconcile(&lease, controller).await;
    released.and(discovery::reconcile(controller, &lease).await)
}

/// Looks the key up in the cache, and reconciles it within a span. Decides when a failure is retried, and whether it is logged and counted.
pub(super) async fn with_error_policy<K, F>(
    controller: &Controller,
    store: &Store<K>,
    key: Key,
    reconcile: impl FnOnce(Arc<K>) -> F,
) -> Action
where
    K: Resource<DynamicType = ()> + Clone + 'static,
    F: Future<Output = kube::Result<Action>>,
{
    let begun = Instant::now();
    let object = key.to_ref();
    let Some(stored) = store.get(&object) else {
        return Action::AwaitChange;
    };
    let span = tracing::debug_span!(target: targets::OPERATOR_RECONCILE, "reconcile", %object);
    let reconciled = reconcile(stored).instrument(span.clone()).await;
    let _entered = span.enter();
    tracing::debug!(
        target: targets::OPERATOR_RECONCILE,
        duration_ms = i64::try_from(begun.elapsed().as_millis()).ok(),
        error = reconciled.as_ref().err().map(|error| crate::lock::chain(error)),
        "reconciled"
    );
    let metrics = &controller.context.metrics;
    metrics.reconcile_seconds.observe(begun.elapsed().as_secs_f64());
    match reconciled {
        Ok(action) => action,
        // A deleted object, a terminating namespace and a write conflict are routine, so the metric counts no error.
        Err(kube::Error::Api(status)) if status.code == 404 || is_terminating(&status) => Action::AwaitChange,
        Err(kube::Error::Api(status)) if status.code == 409 => Action::RequeueWithBackoff,
        Err(error) => {
            metrics.reconcile_errors.inc();
            // Rate-limit the warning, because thousands of objects may fail for the same reason.
            if !is_logged(&error) && lock(&controller.error_logged).is_due((), LOG_AGAIN) {
                tracing::warn!(
                    target: targets::OPERATOR_RECONCILE, %object, error = crate::lock::chain(&error),
                    "could not reconcile this object, and maybe others. Trying again"
                );
            }
            Action::RequeueWithBackoff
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
