//! The state of a stream on Kubernetes: whether its Lease can be used, whether somebody leads, and why. All of it is pure.

use std::{borrow::Cow, fmt, time::Duration};

use jiff::Timestamp;
use serde::{Deserialize, Serialize};

use super::{lease::ObservedLease, observation::whole_seconds, state::StreamState};
use crate::{
    lease::{
        Naming,
        protocol::wire::{Component, LABEL_SELECTOR},
    },
    lock::{Phase, Vacancy, WorkReport},
    program::text::shorten,
};

/// Above this TTL, a lock that has not expired is no sign that its holder still runs.
const LONG_TTL: Duration = Duration::from_secs(300);

/// The reason of a condition. Users read these names in a status, so they never change. `docs/status.md` explains them.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum Reason {
    // Of `Ready`.
    UpToDate,
    ForeignLease,
    TTLTooLong,
    LeaseNotLabelled,
    FencingTokenUnusable,
    // Of `Ready`, for `spec.paused`. A pause can also have the reason `RequestRefused`.
    Pausing,
    LeaderDoesNotStop,
    PauseNotEnabled,
    // Of `Ready` and `Held`.
    LeaseConflict,
    // Of `Held`.
    LeaseHeld,
    Paused,
    LeaseReleased,
    LeaseExpired,
    LeaderCrashed,
    HolderWiped,
    LeaseFree,
    LeaseNotFound,
    // Of `Working`, which also has `Paused`.
    Overdue,
    Failing,
    Leading,
    Idle,
    NoLeader,
    // Of `CrashTakeover`.
    InEffect,
    NotEnabled,
    NotRequested,
    PodNotFound,
    RequestRefused,
}

impl fmt::Display for Reason {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.serialize(f)
    }
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Condition {
    /// `None` stands for the status `Unknown`.
    pub(crate) is_true: Option<bool>,
    /// `None` if a newer operator has written a reason that this version does not know.
    pub(crate) reason: Option<Reason>,
    /// A text for people. Programs should read `reason`.
    pub(crate) message: Cow<'static, str>,
    /// The time at which `is_true` last changed.
    pub(crate) since: Timestamp,
}

impl Condition {
    pub(crate) fn new(reason: Reason, message: impl Into<Cow<'static, str>>, now: Timestamp) -> Self {
        use Reason::{ForeignLease, HolderWiped, InEffect, LeaseHeld, Paused, PodNotFound, UpToDate};
        Self {
            is_true: (!matches!(reason, HolderWiped | PodNotFound)).then_some(matches!(
                reason,
                UpToDate | ForeignLease | LeaseHeld | Paused | InEffect
            )),
            reason: Some(reason),
            message: message.into(),
            since: whole_seconds(now),
        }
    }

    pub(super) fn working((state, why): (StreamState, String), now: Timestamp) -> Self {
        let reason = match state {
            StreamState::Paused => Reason::Paused,
            StreamState::Overdue => Reason::Overdue,
            StreamState::Failing => Reason::Failing,
            StreamState::Leading => Reason::Leading,
            StreamState::Idle => Reason::Idle,
            StreamState::NoLeader => Reason::NoLeader,
        };
        Self {
            is_true: Some(state == StreamState::Leading),
            ..Self::new(reason, why, now)
        }
    }

    /// Returns this condition, with the transition time of `before` if `is_true` has not changed.
    pub(crate) fn after(self, before: Option<&Self>) -> Self {
        let same = before.filter(|before| before.is_true == self.is_true);
        Self {
            since: same.map_or(self.since, |same| same.since),
            ..self
        }
    }
}

/// The conditions `Ready` and `Held`. `lease` is `None` if it does not exist. Expiry is judged at `judged_at`, and missed
/// renewals at `overdue_by`.
pub(super) fn conditions(
    stream: &str,
    lease_name: &str,
    lease: Option<&ObservedLease>,
    is_declared: bool,
    judged_at: Timestamp,
    overdue_by: Timestamp,
    now: Timestamp,
) -> (Condition, Condition) {
    let condition = |(reason, message): Verdict| Condition::new(reason, message, now);
    let Some(lease) = lease else {
        let advice = if Naming::Exact.twin(stream).as_deref() == Some(lease_name)
            && Naming::Exact.check(stream).is_ok()
        {
            " If the instances use --exact-name or another library, its ChangeStreamLeader needs the stream's name as leaseName."
        } else {
            ""
        };
        let text = format!(
            "Nobody leads. Lease {lease_name} does not exist. The first instance that wants to lead stream {stream:?} creates it.{advice}"
        );
        return (
            condition(up_to_date()),
            Condition::new(Reason::LeaseNotFound, text, now),
        );
    };
    if !lease.may_lock(stream) {
        let text = format!(
            "Lease {lease_name} belongs to stream {:?}, not to {stream:?}. Delete this object, and create it again with another \
             leaseName or streamName.",
            shorten(lease.stream(), 200)
        );
        let ready = Condition::new(Reason::LeaseConflict, text, now);
        let held = Condition {
            is_true: None,
            ..ready.clone()
        };
        return (ready, held);
    }
    let (reason, message) = held(lease, judged_at, overdue_by);
    (
        condition(ready(lease, lease_name, is_declared, judged_at)),
        Condition::new(reason, message, now),
    )
}

type Verdict = (Reason, Cow<'static, str>);

fn up_to_date() -> Verdict {
    (Reason::UpToDate, "The status shows the Lease as it is.".into())
}

fn ready(lease: &ObservedLease, lease_name: &str, is_declared: bool, now: Timestamp) -> Verdict {
    if lease.foreign.is_some() && !(is_declared && lease.is_blocked(now)) {
        let text = "The Lease belongs to another tool. Leasewarden only reads it.";
        return (Reason::ForeignLease, text.into());
    }
    if lease.is_blocked(now) {
        let text = format!(
            "The TTL of Lease {lease_name} is longer than a day. If its holder has crashed, no instance takes over until the TTL has \
             passed. If you are sure that the holder no longer runs, delete the Lease."
        );
        return (Reason::TTLTooLong, text.into());
    }
    // A Lease that nobody has used yet may be meant for another tool.
    if lease.component == Component::Missing && lease.lock.term.is_some() {
        let text = format!(
            "Lease {lease_name} lacks the label of Leasewarden, so changes show up to 15 seconds late. The leader's next renewal adds \
             it. To add it now, run: kubectl label lease {lease_name} {LABEL_SELECTOR}"
        );
        return (Reason::LeaseNotLabelled, text.into());
    }
    if let Err(token) = &lease.token {
        let text = format!(
            "No instance can become the leader, because the annotation leasewarden.dev/fencing-token of Lease {lease_name} is \
             {token:?}. Set it to the highest token that your database has seen."
        );
        return (Reason::FencingTokenUnusable, text.into());
    }
    up_to_date()
}

// Each message is constant, without times or counts. Otherwise, the status would be written again and again.
fn held(lease: &ObservedLease, now: Timestamp, overdue_by: Timestamp) -> (Reason, &'static str) {
    let lock = &lease.lock;
    match lock.phase(now) {
        Phase::Paused { is_declared: true } => (
            Reason::Paused,
            "The stream is paused, so nobody leads. The holder says why. To end the pause, remove spec.paused.",
        ),
        Phase::Paused { is_declared: false } => (
            Reason::Paused,
            "The stream is paused, so nobody leads. The holder says why. `leasewarden resume` ends the pause.",
        ),
        Phase::Hold { .. } => (
            Reason::LeaseHeld,
            "The work has ended. The lock stays held until its minimum hold is over.",
        ),
        Phase::Stalled { .. } => (
            Reason::LeaseHeld,
            "The work has stalled, and may still run. The lock stays held until it expires.",
        ),
        Phase::Working { .. } if lock.overdue_at().is_some_and(|at| at <= overdue_by) => (
            Reason::LeaseHeld,
            "An instance holds the lock, but has missed its renewals.",
        ),
        Phase::Working { .. } if lock.ttl > Some(LONG_TTL) => (
            Reason::LeaseHeld,
            "An instance holds the lock. Its TTL is so long that the Lease does not tell whether the instance still runs.",
        ),
        // Other tools renew on a schedule of their own, and some jobs never do.
        Phase::Working { .. } if lock.overdue_at().is_none() => (
            Reason::LeaseHeld,
            "An instance holds the lock, which has not expired.",
        ),
        Phase::Working { .. } => (
            Reason::LeaseHeld,
            "An instance leads, and renews the lock in time.",
        ),
        Phase::Free(Vacancy::PauseOver) => (Reason::LeaseReleased, "Nobody leads. The pause has ended."),
        Phase::Free(Vacancy::HoldOver | Vacancy::Expired) if lease.is_blocked(now) => (
            Reason::LeaseExpired,
            "Nobody leads. The last leader did not renew the lock in time, but others wait until leaseDurationSeconds has passed.",
        ),
        Phase::Free(Vacancy::HoldOver) => (
            Reason::LeaseReleased,
            "Nobody leads. The minimum hold of the last leader is over.",
        ),
        Phase::Free(Vacancy::Expired) => (
            Reason::LeaseExpired,
            "Nobody leads. The last leader did not renew the lock in time. Any instance can take over.",
        ),
        Phase::Free(Vacancy::Wiped) if !lock.has_expired(now) => (
            Reason::HolderWiped,
            "Somebody removed the leader from the Lease. The leader may not know that, so others wait until the TTL has passed.",
        ),
        Phase::Free(Vacancy::Crashed) if lock.crash_reason.as_deref() == Some(WorkReport::RESTARTED) => (
            Reason::LeaderCrashed,
            "Nobody leads. The last leader crashed, and its restarted container released the lock.",
        ),
        Phase::Free(Vacancy::Crashed) => (
            Reason::LeaderCrashed,
            "Nobody leads. The last leader crashed, and the operator released the lock.",
        ),
        Phase::Free(Vacancy::Released) => (
            Reason::LeaseReleased,
            "Nobody leads. The last leader released the lock.",
        ),
        Phase::Free(_) => (Reason::LeaseFree, "Nobody leads."),
    }
}
