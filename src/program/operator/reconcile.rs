//! The two reconcilers: [`reconcile`] for a `ChangeStreamLeader`, and [`reconcile_lease`] for a Lease.
//!
//! This file does the I/O. [`plan()`] decides what a status says, and [`controller`](super::controller) calls the reconcilers.

use std::{sync::Arc, time::Duration};

use kube::ResourceExt;
use tokio::time::Instant;

use super::{
    cached_object::CachedObject,
    change,
    context::write_params,
    controller::Controller,
    crash_takeover, discovery, pause,
    plan::{Facts, Priority, is_overdue, plan, requeue_after},
    work_queue::{Action, Key},
};
use crate::{
    crd::{ChangeStreamLeader, ChangeStreamLeaderStatus, StatusPolicy},
    lock::random_below,
    program::observe::{get_if_exists, lease::ObservedLease, state::StreamState, timeline::Gap},
    support::mutex::lock,
};

/// The longest delay before the retry of a late refresh that the limiter has rejected.
const LATE_REFRESH_RETRY: Duration = Duration::from_secs(1);

/// Makes the status of a `ChangeStreamLeader` show its Lease: plans the status, writes it if the limiter allows, and sends its Events.
pub(super) async fn reconcile(controller: &Controller, object: &CachedObject) -> kube::Result<Action> {
    let context = &controller.context;
    let key = Key::of(object);
    let lease_key = object.lease();
    pause::reconcile(controller, &lease_key);
    let mut lease = controller.lease(&lease_key);
    let own_lease = lease
        .as_ref()
        .filter(|lease| lease.may_lock(&object.spec.stream_name));
    let defers_overdue = object.state != Some(StreamState::Overdue)
        && own_lease.is_some_and(|lease| is_overdue(lease, context.connection.now()))
        && !lock(&context.limiter).admit_overdue(Instant::now());
    let policy = if context.args.status_writes_per_second == 0 {
        // With a write budget of 0, omit `lagSeconds`: it could not be refreshed.
        StatusPolicy::TransitionsOnly
    } else {
        object.spec.status_policy.unwrap_or(context.args.status_policy())
    };

    let plan_for = |lease: Option<&Arc<ObservedLease>>| {
        let now = context.connection.now();
        let facts = Facts {
            now,
            policy,
            is_over_budget: lease.is_some_and(|lease| is_over_budget(controller, &key, lease)),
            crash_takeover: lease.and_then(|lease| crash_takeover::condition(controller, object, lease, now)),
            unmet_pause: pause::condition(controller, object, lease.map(Arc::as_ref), now),
            defers_overdue,
        };
        plan(object, lease, facts)
    };
    // Confirm with the API server if the cache lacks the Lease or may be stale.
    let plan = match lease.as_ref().map(|lease| plan_for(Some(lease))) {
        Some(plan) if !plan.needs_live_read => plan,
        _ => {
            lease = read_live_lease(controller, object, &lease_key.name, lease).await?;
            plan_for(lease.as_ref())
        }
    };
    if discovery::delete_if_obsolete(object, lease.as_deref(), controller).await? {
        return Ok(Action::AwaitChange);
    }

    let shown = match plan.priority {
        Some(priority) if lock(&context.limiter).admit(priority, Instant::now()) => {
            // Reserve the budget before the write, so that concurrent reconciles do not spend it twice.
            lock(&context.limiter).record(&key, Some(&plan.status));
            let written = write_status(controller, object, &plan.status).await;
            written.inspect_err(|_| controller.update_budget(&key))?;
            context.metrics.wrote(priority);
            change::report(context, object, &plan).await;
            &plan.status
        }
        Some(Priority::LateRefresh) => return Ok(Action::Requeue(random_below(LATE_REFRESH_RETRY))),
        _ => &object.status,
    };
    let delay = requeue_after(shown, lease.as_deref(), context.connection.now());
    Ok(delay.map_or(Action::AwaitChange, Action::Requeue))
}

/// Enqueues a pending pause or resume, releases the lock of a crashed leader, and creates a missing object or deletes an unused Lease.
pub(super) async fn reconcile_lease(controller: &Controller, lease: &ObservedLease) -> kube::Result<Action> {
    pause::reconcile(controller, &Key::of(lease));
    // Run discovery even if the release fails, so that the stream still gets its object.
    let released = crash_takeover::reconcile(lease, controller).await;
    released.and(discovery::reconcile(controller, lease).await)
}

/// Whether the status must omit `expirationTime`, because the operator cannot afford to refresh it.
fn is_over_budget(controller: &Controller, object: &Key, lease: &ObservedLease) -> bool {
    let limiter = &controller.context.limiter;
    let ttl = lease.duration.unwrap_or_default();
    if lease.foreign.is_none() {
        return lock(limiter).is_over_budget(object, ttl, Instant::now());
    }
    // A foreign Lease that is not cached is not watched, so each refresh would need a read as well.
    controller.lease(&Key::of(lease)).is_none()
        || !lock(limiter).has_room_for_foreign(object, ttl, Instant::now())
}

/// Reads the Lease from the API server. A comparison with `cached` tells how the previous leadership ended.
async fn read_live_lease(
    controller: &Controller,
    object: &CachedObject,
    name: &str,
    cached: Option<Arc<ObservedLease>>,
) -> kube::Result<Option<Arc<ObservedLease>>> {
    let Some(mut lease) = get_if_exists(&controller.api::<ObservedLease>(object), name).await? else {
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
) -> kube::Result<()> {
    // The request carries the cached resourceVersion, so it fails with a conflict if the object has changed since.
    let objects = controller.api::<ChangeStreamLeader>(object);
    let mut object = object.for_writing(&objects).await?;
    object.status = Some(status.clone());
    objects
        .replace_status(&object.name_any(), &write_params(), &object)
        .await?;
    Ok(())
}
