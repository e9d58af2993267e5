//! Decides what a status says, how urgent its write is, and which Events it causes. Everything here is a pure function of the Lease, the
//! object and the time.
//!
//! A status is written on every change of leadership or state. In between, it is written only shortly before its
//! `expirationTime`, or when its lag or its count of skipped events is outdated. A write for each renewal would double the load
//! on the API server.

use std::{
    hash::{BuildHasher, BuildHasherDefault, DefaultHasher},
    sync::Arc,
    time::Duration,
};

use jiff::Timestamp;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::Time;

use super::{
    cached_object::CachedObject,
    change::{Change, changes},
};
use crate::{
    crd::{CRASH_TAKEOVER, ChangeStreamLeaderStatus, HELD, READY, StatusPolicy, WORKING},
    program::observe::{
        conditions::{Condition, Reason},
        lease::ObservedLease,
        observation::{Holding, escaped_holder},
        resource::{self, Expiry, StatusChoices},
        state::StreamState,
    },
};

/// How often to look for a Lease that does not exist, because it may be created without our labels.
const MISSING_LEASE_POLL: Duration = Duration::from_secs(60);
/// How often to read a Lease without our label, because no watch reports it.
const UNLABELLED_LEASE_POLL: Duration = Duration::from_secs(15);
/// The requeue delay if a refresh or an expiry is already due, because the leader is late with a renewal.
const LATE_RENEWAL_POLL: Duration = Duration::from_secs(1);

/// The longest requeue delay for a stream with a lag or skipped events. Renewals update those numbers, but trigger no reconcile.
const LAG_POLL: Duration = Duration::from_secs(30);
/// The lag in a status may differ from the Lease's by this many seconds or by a tenth, whichever is more, without causing a
/// write.
const LAG_TOLERANCE: u64 = 5;

/// Why a status is written, the most urgent first. The [`limiter`](super::limiter) may hold back the last two.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Priority {
    /// Something other than the lag, the count of skips and the times of the last renewal has changed.
    Change,
    /// The `expirationTime` has nearly passed, or is later than the lock's real expiry.
    Refresh,
    /// The `expirationTime` is missing or has passed, or `expires` is wrong. After a start, hundreds of these writes are due at
    /// once, and must not delay changes of leadership.
    LateRefresh,
    /// The lag is far off, or more events were skipped.
    Lag,
}

/// The inputs of a status, besides its object and its Lease.
#[derive(Default)]
pub(crate) struct Facts {
    /// The time of the API server.
    pub(crate) now: Timestamp,
    pub(crate) policy: StatusPolicy,
    /// Whether the budget has no room for an `expirationTime`.
    pub(crate) is_over_budget: bool,
    pub(crate) crash_takeover: Option<Condition>,
    /// The condition `Ready`, if the Lease differs from `spec.paused`.
    pub(crate) unmet_pause: Option<Condition>,
    /// Whether the limiter has deferred the change to `Overdue`. The status still shows all other changes.
    pub(crate) defers_overdue: bool,
}

pub(crate) struct Plan {
    pub(crate) status: ChangeStreamLeaderStatus,
    /// `None` if the stored status is good enough.
    pub(crate) priority: Option<Priority>,
    /// To be reported once the status is written.
    pub(crate) events: Vec<Change>,
    /// Whether to read the Lease from the API server and plan again before writing. The cache may be stale if the lock looks
    /// overdue or expired, or if the status already shows a newer resourceVersion of the Lease.
    pub(crate) needs_live_read: bool,
}

/// Plans the next status of an object. `lease` is `None` if the Lease does not exist.
pub(crate) fn plan(object: &CachedObject, lease: Option<&Arc<ObservedLease>>, facts: Facts) -> Plan {
    let shown = &object.status;
    let now = facts.now;
    // To defer `Overdue`, evaluate the Lease as of the moment before its leader became overdue.
    let overdue_at = lease.and_then(|lease| lease.lock.overdue_at());
    let just_before = overdue_at.and_then(|at| at.checked_sub(Duration::from_nanos(1)).ok());
    let as_of = match just_before {
        Some(at) if facts.defers_overdue && at < now => at,
        _ => now,
    };
    let namespace = object.metadata.namespace.clone();
    let mut stream = resource::recorded_in(namespace, &object.spec, shown, !object.is_discovered);
    stream.observe_lease(lease.cloned(), as_of);
    let expiry = resource::expiry(&stream, facts.policy);
    // Escape the holders, because kubectl prints them verbatim.
    for term in stream.timeline.leader.iter_mut().chain(&mut stream.timeline.past) {
        term.holder = escaped_holder(&term.holder);
    }

    // The column EXPIRES shows the `expirationTime`, or else a text such as "within 15s".
    let column = |time: Option<&Time>| time.map(|time| format!("{:.0}", time.0)).or(expiry.text.clone());
    let after_stored = |type_, new: Condition| new.after(resource::condition(shown, type_).as_ref());
    let time = expiry.time.clone().filter(|_| !facts.is_over_budget);
    let text = column(time.as_ref());
    let choices = StatusChoices {
        generation: object.metadata.generation,
        policy: facts.policy,
        expiry: Expiry { time, text },
        unmet_pause: facts.unmet_pause.map(|new| after_stored(READY, new)),
        crash_takeover: facts.crash_takeover.map(|new| after_stored(CRASH_TAKEOVER, new)),
    };
    let status = resource::status(&stream, choices);

    // A status from before the format of commit 8414ff32 lacks `expires`, and gets it here.
    let is_column_wrong = shown.expires != column(shown.expiration_time.as_ref());
    let counts_skips = facts.policy == StatusPolicy::Full && stream.recent_skips(as_of).is_some();
    let priority = priority(shown, &status, expiry.time.as_ref(), counts_skips, now)
        .or(is_column_wrong.then_some(Priority::LateRefresh));
    let may_be_outdated = |lease: &Arc<ObservedLease>| {
        resource::version(shown) > Some(lease.version)
            || stream.state(as_of).0 == StreamState::Overdue
            || lease.lock.has_expired(now)
    };
    Plan {
        needs_live_read: priority.is_some() && lease.is_some_and(may_be_outdated),
        events: match priority {
            Some(Priority::Change) => changes(object, &status, &stream),
            _ => Vec::new(),
        },
        status,
        priority,
    }
}

/// Why `wanted` should replace the stored status `before`, or `None` if no write is needed. `expiry` is the `expirationTime` that `wanted`
/// would have without the budget. With `counts_skips`, the message of `Working` has a count of skipped events, which each renewal may change.
fn priority(
    before: &ChangeStreamLeaderStatus,
    wanted: &ChangeStreamLeaderStatus,
    expiry: Option<&Time>,
    counts_skips: bool,
    now: Timestamp,
) -> Option<Priority> {
    // Copy the fields that change with each renewal from `before`, so that the comparison below finds only real changes.
    let mut unchanged = ChangeStreamLeaderStatus {
        expiration_time: before.expiration_time.clone(),
        expires: before.expires.clone(),
        lease_resource_version: before.lease_resource_version.clone(),
        ..wanted.clone()
    };
    let [shown_lag, lag] = [before, wanted].map(|status| status.work.as_ref()?.lag_seconds);
    if let Some(work) = &mut unchanged.work {
        work.lag_seconds = shown_lag;
    }
    let mut is_count_off = false;
    let working = unchanged
        .conditions
        .iter_mut()
        .find(|found| found.type_ == WORKING);
    if counts_skips && let Some((working, shown)) = working.zip(before.condition(WORKING)) {
        is_count_off = working.message != shown.message;
        working.message.clone_from(&shown.message);
    }
    if unchanged != *before {
        return Some(Priority::Change);
    }
    let is_due = refresh_at(before).is_none_or(|due| due <= now);
    let refresh = match (&before.expiration_time, expiry) {
        (None, _) => wanted.expiration_time.is_some(),
        // Allow one second, because the server records a write only to the second. So a renewal can seem to move the expiry back.
        (Some(shown), Some(real)) => {
            real.0.as_second() + 1 < shown.0.as_second() || (is_due && real != shown)
        }
        // Keep an unwanted `expirationTime` until its refresh is due. Otherwise, two operators with different policies would add
        // and remove it in a hot loop.
        (Some(_), None) => is_due || wanted.holder_identity.is_none(),
    };
    let is_lag_off = match (shown_lag, lag) {
        (Some(shown), Some(lag)) => shown.abs_diff(lag) > LAG_TOLERANCE.max(lag.unsigned_abs() / 10),
        (None, Some(_)) => true,
        _ => false,
    };
    if !refresh {
        return (is_lag_off || is_count_off).then_some(Priority::Lag);
    }
    match &before.expiration_time {
        Some(shown) if shown.0 > now => Some(Priority::Refresh),
        _ => Some(Priority::LateRefresh),
    }
}

/// When to reconcile the object again if neither it nor its Lease changes. `shown` is the status that it has by then.
pub(crate) fn requeue_after(
    shown: &ChangeStreamLeaderStatus,
    lease: Option<&ObservedLease>,
    now: Timestamp,
) -> Option<Duration> {
    let Some(lease) = lease else {
        return Some(MISSING_LEASE_POLL);
    };
    // An expiry causes no watch event. So requeue while the status shows a holder, even if the lock has expired since it was
    // planned.
    let is_wiped = resource::reason(shown, HELD) == Some(Reason::HolderWiped);
    let shows_holder = shown.holder_identity.is_some() || is_wiped;
    let may_act = lease.lock.holding != Holding::Free && (shows_holder || !lease.lock.has_expired(now));
    let shows_its_end = resource::version(shown) == Some(lease.version)
        && resource::condition(shown, HELD).is_some_and(|held| held.is_true == Some(false));
    let expiry = lease.lock.expiry.filter(|_| may_act && !shows_its_end);
    let unblocked = lease.blocked_until.filter(|until| *until > now);
    let next = refresh_at(shown).into_iter().chain(expiry).chain(unblocked).min();
    let until = |at: Timestamp| Duration::try_from(at.duration_since(now)).unwrap_or_default();
    // The estimate of the server's time can move back, so a timer may fire early. Then wait only for the rest, and not a whole
    // second.
    let next = next.map(|at| if at > now { until(at) } else { LATE_RENEWAL_POLL });
    let work = lease.lock.work.as_deref();
    let has_numbers =
        expiry.is_some() && work.is_some_and(|work| work.lag_s.is_some() || work.skips.is_some());
    // Skipped events age out of the status without a watch event. Look back one interval, in case they did so since `shown` was
    // planned.
    let planned_at = now.checked_sub(LAG_POLL).unwrap_or(now);
    let shows_skips = work
        .and_then(|work| work.skips)
        .is_some_and(|skips| skips.are_recent(planned_at));
    next.into_iter()
        .chain((has_numbers || shows_skips).then_some(LAG_POLL))
        .chain((!lease.is_labelled()).then_some(UNLABELLED_LEASE_POLL))
        .min()
}

/// When the status has to be written again, so that its `expirationTime` does not pass while the leader renews the lock.
///
/// The refresh is due when between a quarter and a sixth of the TTL is left, so after the leader's second renewal. Each Lease has
/// a fixed jitter. Otherwise, all statuses that expire in the same second would be written at once, and delay changes.
fn refresh_at(status: &ChangeStreamLeaderStatus) -> Option<Timestamp> {
    let least = Duration::from_secs(status.lease_duration_seconds?.try_into().ok()?) / 6;
    let expires = status.expiration_time.as_ref()?.0;
    let hash = BuildHasherDefault::<DefaultHasher>::new().hash_one(&status.lease_uid);
    let jitter = (least / 2).mul_f64(fastrand::Rng::with_seed(hash).f64());
    expires.checked_sub(least + jitter).ok()
}

#[cfg(test)]
mod tests;
