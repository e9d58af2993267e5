//! Decides what a status says, and when it is written. Everything here is a pure function of the Lease, the object and the time.
//!
//! [`wanted`] returns the status that an object should have. [`reason_to_write`] compares it with the status that the object has.
//! [`requeue_after`] says when time alone may change the answer.
//!
//! A status is written on every change of leadership. In between, it is written only when a sixth of the TTL is left until its
//! `expirationTime`. Otherwise each status would be a second heartbeat of its Lease.

use std::time::Duration;

use jiff::Timestamp;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::Condition;
use kube::Resource as _;

use super::observed::{Holding, ObservedLease, escaped_holder, same_leadership, whole_seconds};
use crate::{
    crd::{
        ChangeStreamLeader, ChangeStreamLeaderStatus, Ended, HELD, HISTORY_MAX, PastLeader, READY,
        StatusPolicy,
    },
    program::text::shorten,
};

/// Below this TTL, a status has no `expirationTime`. It would have to be written every second or two.
const SHORTEST_TTL: Duration = Duration::from_secs(3);
/// How often to look for a Lease that does not exist, because it may be created without our labels.
const LOOK_FOR_MISSING: Duration = Duration::from_secs(60);
/// How often to read a Lease that has no labels, because no watch reports it.
const LOOK_AT_UNLABELLED: Duration = Duration::from_secs(15);
/// How soon to look again if a leader is late with a renewal.
const LOOK_AGAIN: Duration = Duration::from_secs(1);
/// How far the time of another replica may be ahead of ours. The clocks of API servers differ too.
const CLOCK_SKEW: Duration = Duration::from_secs(5);
/// Above this TTL, a lock that has not expired is no sign that its holder still runs.
const LONG_TTL: Duration = Duration::from_secs(300);
/// The reason of `Ready` if a crashed holder would block the stream for more than a day.
pub(crate) const TTL_TOO_LONG: &str = "TTLTooLong";
/// The reason of `Held` during a pause.
pub(crate) const PAUSED: &str = "Paused";

/// Why a status is written.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Reason {
    /// Something other than the times of the last renewal has changed.
    Change,
    /// The `expirationTime` has nearly passed, is missing, or promises too much.
    Refresh,
}

/// The status that `object` should have at `now`. `lease` is `None` if there is no Lease of this name.
pub(crate) fn wanted(
    object: &ChangeStreamLeader,
    lease_name: &str,
    lease: Option<&ObservedLease>,
    policy: StatusPolicy,
    now: Timestamp,
) -> ChangeStreamLeaderStatus {
    let before = object.status.clone().unwrap_or_default();
    let stream = &object.spec.stream_name;
    let mut status = ChangeStreamLeaderStatus {
        observed_generation: object.metadata.generation,
        lease_name: Some(lease_name.to_owned()),
        history: before.history.clone(),
        ..ChangeStreamLeaderStatus::default()
    };
    let shown = shown_leadership(&before);

    let Some(lease) = lease else {
        let deleted = shown.map(|last| PastLeader {
            ended: Ended::Deleted,
            ..last
        });
        if let Some(last) = deleted {
            remember(&mut status.history, last);
        }
        let held = ConditionText::new(
            "False",
            "LeaseNotFound",
            format!(
                "Nobody leads. Lease {lease_name} does not exist. The first instance that wants to lead stream {stream:?} creates it."
            ),
        );
        set_conditions(&mut status, &before, ConditionText::up_to_date(), held, now);
        return status;
    };
    status.lease_uid.clone_from(&lease.meta().uid);
    status.lease_resource_version = Some(lease.version.to_string());

    if let Some(other) = lease.named_stream.as_ref().filter(|other| *other != stream) {
        if let Some(last) = shown {
            remember(&mut status.history, last);
        }
        let text = format!(
            "Lease {lease_name} belongs to stream {:?}, not to {stream:?}. Delete this object, and create it again with another \
             leaseName or streamName.",
            shorten(other, 200)
        );
        let [ready, held] =
            ["False", "Unknown"].map(|is| ConditionText::new(is, "LeaseConflict", text.clone()));
        set_conditions(&mut status, &before, ready, held, now);
        return status;
    }

    status.lease_duration_seconds = lease.duration.and_then(|ttl| i32::try_from(ttl.as_secs()).ok());
    status.lease_transitions = lease.transitions;
    // Another replica may have written this status, and its time may be ahead of ours.
    let now_or_later = if shows_no_leader(&before, lease) {
        now.checked_add(CLOCK_SKEW).unwrap_or(now)
    } else {
        now
    };
    let mut leadership = lease.leadership.clone();
    if let Some(last) = shown {
        let deleted = before.lease_uid != status.lease_uid;
        if !deleted
            && leadership
                .as_ref()
                .is_some_and(|leadership| same_leadership(leadership, &last))
        {
            let crash_reason = lease.crash_reason().cloned();
            leadership = Some(PastLeader { crash_reason, ..last });
        } else {
            let seen = lease
                .previous
                .clone()
                .filter(|previous| same_leadership(previous, &last));
            let ended = if deleted { Ended::Deleted } else { Ended::Unknown };
            remember(&mut status.history, seen.unwrap_or(PastLeader { ended, ..last }));
        }
    }
    match (leadership, lease.end(now_or_later)) {
        (Some(leader), None) => {
            // It was believed to be over, but the leader renewed the lock late.
            status.history.retain(|past| !same_leadership(past, &leader));
            status.holder_identity = Some(leader.holder_identity);
            status.acquire_time = leader.from;
            status.fencing_token = leader.fencing_token;
            let shows_expiry =
                policy == StatusPolicy::Full && lease.ttl >= Some(SHORTEST_TTL) && lease.is_labelled;
            status.expiration_time = lease.expiry.filter(|_| shows_expiry).map(whole_seconds);
        }
        (Some(leader), Some((ended, to))) => {
            let to = to.map(whole_seconds);
            remember(&mut status.history, PastLeader { to, ended, ..leader });
        }
        (None, _) => {}
    }
    let (ready, held) = (ready(lease, lease_name, now_or_later), held(lease, now_or_later));
    set_conditions(&mut status, &before, ready, held, now);
    status
}

/// Escapes the holders, because kubectl prints them as they are.
pub(crate) fn escaped(mut status: ChangeStreamLeaderStatus) -> ChangeStreamLeaderStatus {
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
) -> Option<Reason> {
    // These two change with each renewal.
    let unchanged = ChangeStreamLeaderStatus {
        expiration_time: before.expiration_time.clone(),
        lease_resource_version: before.lease_resource_version.clone(),
        ..wanted.clone()
    };
    if unchanged != *before {
        return Some(Reason::Change);
    }
    let is_due = refresh_at(before).is_none_or(|due| due <= now);
    let refresh = match (&before.expiration_time, &wanted.expiration_time) {
        (None, wanted) => wanted.is_some(),
        (Some(shown), Some(wanted)) => wanted < shown || (is_due && wanted != shown),
        // It stays while it is true. Otherwise, two operators with different settings would add and remove it without a pause.
        (Some(_), None) => is_due || wanted.holder_identity.is_none(),
    };
    refresh.then_some(Reason::Refresh)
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
    let is_wiped = shown
        .condition(HELD)
        .is_some_and(|held| held.reason == "HolderWiped");
    let shows_holder = shown.holder_identity.is_some() || is_wiped;
    let may_act = lease.holding != Holding::Free && (shows_holder || !lease.has_expired(now));
    let expiry = lease.expiry.filter(|_| may_act && !shows_no_leader(shown, lease));
    let unblocked = lease.blocked_until.filter(|until| *until > now);
    let next = refresh_at(shown).into_iter().chain(expiry).chain(unblocked).min();
    let until = |at: Timestamp| Duration::try_from(at.duration_since(now)).unwrap_or_default();
    let next = next.map(|at| until(at).max(LOOK_AGAIN));
    next.into_iter()
        .chain((!lease.is_labelled).then_some(LOOK_AT_UNLABELLED))
        .min()
}

/// When the status has to be written again, so that its `expirationTime` does not pass while the leader renews the lock.
fn refresh_at(status: &ChangeStreamLeaderStatus) -> Option<Timestamp> {
    let ttl = u64::try_from(status.lease_duration_seconds?).ok()?;
    let expires = status.expiration_time.as_ref()?.0;
    expires.checked_sub(Duration::from_secs(ttl) / 6).ok()
}

/// The name of the Lease that an object is about.
pub(crate) fn lease_name_of(object: &ChangeStreamLeader) -> String {
    let spec = &object.spec;
    spec.lease_name
        .clone()
        .unwrap_or_else(|| crate::lease::lease_name(&spec.stream_name))
}

/// The reason of the condition `Held`.
pub(crate) fn held_reason(status: &ChangeStreamLeaderStatus) -> &str {
    status.condition(HELD).map_or("", |held| held.reason.as_str())
}

/// The leadership that a status shows as the present one.
pub(crate) fn shown_leadership(status: &ChangeStreamLeaderStatus) -> Option<PastLeader> {
    Some(PastLeader {
        holder_identity: status.holder_identity.clone()?,
        lease_transitions: status.lease_transitions,
        fencing_token: status.fencing_token,
        from: status.acquire_time.clone(),
        to: None,
        ended: Ended::Unknown,
        crash_reason: None,
    })
}

/// How a leadership ended, in one word.
pub(crate) fn ending(leader: &PastLeader) -> String {
    match &leader.crash_reason {
        Some(reason) => format!("Crashed({reason})"),
        None => format!("{:?}", leader.ended),
    }
}

/// Whether a status already says that nobody leads, and shows this version of the Lease.
fn shows_no_leader(status: &ChangeStreamLeaderStatus, lease: &ObservedLease) -> bool {
    let version = status
        .lease_resource_version
        .as_ref()
        .and_then(|version| version.parse().ok());
    version == Some(lease.version) && status.condition(HELD).is_some_and(|held| held.status == "False")
}

/// Puts a leadership at the top of the history. It is there only once.
fn remember(history: &mut Vec<PastLeader>, leader: PastLeader) {
    let known = history.iter().position(|past| same_leadership(past, &leader));
    let known = known.map(|known| history.remove(known));
    let leader = known
        .filter(|known| known.ended == leader.ended)
        .unwrap_or(leader);
    history.insert(0, leader);
    history.truncate(HISTORY_MAX);
}

/// The content of a condition.
pub(crate) struct ConditionText {
    status: &'static str,
    reason: &'static str,
    message: String,
}

impl ConditionText {
    pub(crate) fn new(status: &'static str, reason: &'static str, message: impl Into<String>) -> Self {
        let message = message.into();
        Self {
            status,
            reason,
            message,
        }
    }

    /// Adds this condition to `status`, which follows `before`.
    pub(crate) fn add_to(
        self,
        status: &mut ChangeStreamLeaderStatus,
        type_: &str,
        before: &ChangeStreamLeaderStatus,
        now: Timestamp,
    ) {
        let same = before
            .condition(type_)
            .filter(|before| before.status == self.status);
        status.conditions.push(Condition {
            type_: type_.to_owned(),
            status: self.status.to_owned(),
            reason: self.reason.to_owned(),
            message: self.message,
            observed_generation: status.observed_generation,
            last_transition_time: same
                .map_or_else(|| whole_seconds(now), |same| same.last_transition_time.clone()),
        });
    }

    fn up_to_date() -> Self {
        Self::new("True", "UpToDate", "The status shows the Lease as it is.")
    }
}

fn ready(lease: &ObservedLease, lease_name: &str, now: Timestamp) -> ConditionText {
    if lease.is_blocked(now) {
        let text = format!(
            "The TTL of Lease {lease_name} is longer than a day. If its holder has crashed, no instance takes over until the TTL has \
             passed. If you are sure that the holder no longer runs, delete the Lease."
        );
        return ConditionText::new("False", TTL_TOO_LONG, text);
    }
    if !lease.is_labelled {
        let labels = "app.kubernetes.io/managed-by=leasewarden app.kubernetes.io/component=stream-lock";
        let text = format!(
            "Lease {lease_name} has no labels of Leasewarden, so changes show up to 15 seconds late. The leader's next renewal adds \
             them. To add them now, run: kubectl label lease {lease_name} {labels}"
        );
        return ConditionText::new("False", "LeaseNotLabelled", text);
    }
    if let Err(token) = &lease.token {
        let text = format!(
            "No instance can become the leader, because the annotation leasewarden.dev/fencing-token of Lease {lease_name} is \
             {token:?}. Set it to the highest token that your database has seen."
        );
        return ConditionText::new("False", "FencingTokenUnusable", text);
    }
    ConditionText::up_to_date()
}

// The messages have nothing that changes while the reason stays the same. Otherwise, the status would be written again and again.
fn held(lease: &ObservedLease, now: Timestamp) -> ConditionText {
    let expired = lease.has_expired(now);
    match lease.holding {
        Holding::Held if !expired && lease.is_pause() => ConditionText::new(
            "True",
            PAUSED,
            "The stream is paused, so nobody leads. The holder says why. `leasewarden resume` ends the pause.",
        ),
        Holding::Held if lease.is_pause() => {
            ConditionText::new("False", "LeaseReleased", "Nobody leads. The pause has ended.")
        }
        Holding::Held if !expired && lease.ttl > Some(LONG_TTL) => ConditionText::new(
            "True",
            "LeaseHeld",
            "An instance holds the lock. Its TTL is so long that the Lease does not tell whether the instance still runs.",
        ),
        Holding::Held if expired && lease.is_blocked(now) => ConditionText::new(
            "False",
            "LeaseExpired",
            "Nobody leads. The last leader did not renew the lock in time, but others wait until leaseDurationSeconds has passed.",
        ),
        Holding::Held if !expired => ConditionText::new(
            "True",
            "LeaseHeld",
            "An instance leads, and renews the lock in time.",
        ),
        Holding::Held => ConditionText::new(
            "False",
            "LeaseExpired",
            "Nobody leads. The last leader did not renew the lock in time. Any instance can take over.",
        ),
        Holding::Wiped if !expired => ConditionText::new(
            "Unknown",
            "HolderWiped",
            "Somebody removed the leader from the Lease. The leader may not know that, so others wait until the TTL has passed.",
        ),
        Holding::Free if lease.crash_reason().is_some() => ConditionText::new(
            "False",
            "LeaderCrashed",
            "Nobody leads. The last leader crashed, and the operator released the lock.",
        ),
        Holding::Free if lease.leadership.is_some() => ConditionText::new(
            "False",
            "LeaseReleased",
            "Nobody leads. The last leader released the lock.",
        ),
        Holding::Wiped | Holding::Free => ConditionText::new("False", "LeaseFree", "Nobody leads."),
    }
}

fn set_conditions(
    status: &mut ChangeStreamLeaderStatus,
    before: &ChangeStreamLeaderStatus,
    ready: ConditionText,
    held: ConditionText,
    now: Timestamp,
) {
    ready.add_to(status, READY, before, now);
    held.add_to(status, HELD, before, now);
}

#[cfg(test)]
mod tests;
