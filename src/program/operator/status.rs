//! Decides when a status is written. Everything here is a pure function of the Lease, the object and the time.
//!
//! [`wanted`] returns the status that an object should have. [`reason_to_write`] compares it with the status that the object has.
//! [`requeue_after`] says when time alone may change the answer.
//!
//! A status is written on every change of leadership or state. In between, it is written only when a sixth of the TTL is left until its
//! `expirationTime`, or when its lag is far off. Otherwise each status would be a second heartbeat of its Lease.

use std::{sync::Arc, time::Duration};

use jiff::Timestamp;

use crate::{
    crd::{ChangeStreamLeader, ChangeStreamLeaderStatus, HELD, StatusPolicy, WorkStatus},
    program::observe::{
        lease::ObservedLease,
        observation::{Holding, escaped_holder},
        resource,
        state::Reason,
    },
};

/// How often to look for a Lease that does not exist, because it may be created without our labels.
const LOOK_FOR_MISSING: Duration = Duration::from_secs(60);
/// How often to read a Lease that has no labels, because no watch reports it.
const LOOK_AT_UNLABELLED: Duration = Duration::from_secs(15);
/// How soon to look again if a leader is late with a renewal.
const LOOK_AGAIN: Duration = Duration::from_secs(1);

/// How often to compare the lag, at least. A renewal causes no reconciliation.
const LOOK_AT_LAG: Duration = Duration::from_secs(30);
/// A shown lag may be off by this many seconds, or by a tenth.
const LAG_TOLERANCE: u64 = 5;

/// Why a status is written.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum WriteReason {
    /// Something other than the lag and the times of the last renewal has changed.
    Change,
    /// The `expirationTime` has nearly passed, is missing, or promises too much.
    Refresh,
    /// The lag is far off. The budget may have no room for this write.
    Lag,
}

/// The status that `object` should have at `now`. `lease` is `None` if there is no Lease.
pub(crate) fn wanted(
    object: &ChangeStreamLeader,
    lease: Option<Arc<ObservedLease>>,
    policy: StatusPolicy,
    now: Timestamp,
) -> ChangeStreamLeaderStatus {
    let mut stream = resource::recorded(object);
    stream.observe_lease(lease, now);
    let mut status = resource::status(&stream, object.metadata.generation, policy);
    // kubectl prints the holders as they are.
    let past = status.history.iter_mut().map(|past| &mut past.holder_identity);
    for holder in past.chain(&mut status.holder_identity) {
        *holder = escaped_holder(holder);
    }
    status
}

/// Whether to write the status `wanted` over `before`, and why.
pub(crate) fn reason_to_write(
    before: &ChangeStreamLeaderStatus,
    wanted: &ChangeStreamLeaderStatus,
    now: Timestamp,
) -> Option<WriteReason> {
    // These two and the lag change with each renewal.
    let mut unchanged = ChangeStreamLeaderStatus {
        expiration_time: before.expiration_time.clone(),
        lease_resource_version: before.lease_resource_version.clone(),
        ..wanted.clone()
    };
    let [shown_lag, lag] = [before, wanted].map(|status| status.work.as_ref().map(|work| work.lag_seconds));
    // The API server drops these fields if the CRD is older than the operator. Writing them again would not help. With a newer CRD, they
    // never appear without another change.
    unchanged.work = unchanged
        .work
        .zip(shown_lag)
        .map(|(work, lag_seconds)| WorkStatus { lag_seconds, ..work });
    for (past, shown) in unchanged.history.iter_mut().zip(&before.history) {
        if shown.outcome.is_none() {
            (past.outcome, past.failure) = (None, None);
        }
    }
    if unchanged != *before {
        return Some(WriteReason::Change);
    }
    let is_due = refresh_at(before).is_none_or(|due| due <= now);
    let refresh = match (&before.expiration_time, &wanted.expiration_time) {
        (None, wanted) => wanted.is_some(),
        (Some(shown), Some(wanted)) => wanted < shown || (is_due && wanted != shown),
        // It stays while it is true. Otherwise, two operators with different settings would add and remove it without a pause.
        (Some(_), None) => is_due || wanted.holder_identity.is_none(),
    };
    let is_lag_off = match (shown_lag, lag.flatten()) {
        (Some(Some(shown)), Some(lag)) => shown.abs_diff(lag) > LAG_TOLERANCE.max(lag.unsigned_abs() / 10),
        (Some(None), Some(_)) => true,
        _ => false,
    };
    refresh
        .then_some(WriteReason::Refresh)
        .or(is_lag_off.then_some(WriteReason::Lag))
}

/// When to reconcile the object again if neither it nor its Lease changes. `shown` is the status that it has by then.
pub(crate) fn requeue_after(
    shown: &ChangeStreamLeaderStatus,
    lease: Option<&ObservedLease>,
    now: Timestamp,
) -> Option<Duration> {
    let Some(lease) = lease else {
        return Some(LOOK_FOR_MISSING);
    };
    // The lock may have expired since `shown` was computed, and no event would tell of that.
    let held = resource::condition(shown, HELD);
    let is_wiped = held
        .as_ref()
        .is_some_and(|held| held.reason == Some(Reason::HolderWiped));
    let shows_holder = shown.holder_identity.is_some() || is_wiped;
    let may_act = lease.lock.holding != Holding::Free && (shows_holder || !lease.lock.has_expired(now));
    let shows_its_end = resource::version(shown) == Some(lease.version)
        && held.is_some_and(|held| held.is_true == Some(false));
    let expiry = lease.lock.expiry.filter(|_| may_act && !shows_its_end);
    let unblocked = lease.blocked_until.filter(|until| *until > now);
    let next = refresh_at(shown).into_iter().chain(expiry).chain(unblocked).min();
    let until = |at: Timestamp| Duration::try_from(at.duration_since(now)).unwrap_or_default();
    // The server's time may have gone back a little since the timer was set. A refresh has no second to lose then.
    let next = next.map(|at| if at > now { until(at) } else { LOOK_AGAIN });
    let has_lag = expiry.is_some() && lease.lock.work.as_ref().is_some_and(|work| work.lag_s.is_some());
    next.into_iter()
        .chain(has_lag.then_some(LOOK_AT_LAG))
        .chain((!lease.is_labelled).then_some(LOOK_AT_UNLABELLED))
        .min()
}

/// When the status has to be written again, so that its `expirationTime` does not pass while the leader renews the lock.
fn refresh_at(status: &ChangeStreamLeaderStatus) -> Option<Timestamp> {
    let ttl = u64::try_from(status.lease_duration_seconds?).ok()?;
    let expires = status.expiration_time.as_ref()?.0;
    expires.checked_sub(Duration::from_secs(ttl) / 6).ok()
}

#[cfg(test)]
mod tests;
