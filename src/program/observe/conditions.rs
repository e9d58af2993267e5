//! The conditions of a stream on Kubernetes: whether its Lease can be used, whether somebody leads, and whether the work gets done. All of it is pure.

use std::{borrow::Cow, fmt, time::Duration};

use jiff::Timestamp;
use serde::{Deserialize, Serialize};

use super::{lease::ObservedLease, observation::whole_seconds, state::StreamState, stream::ObservedStream};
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
    // The reasons of the condition `Ready`.
    UpToDate,
    ForeignLease,
    TTLTooLong,
    LeaseNotLabelled,
    FencingTokenUnusable,
    // The reasons of `Ready` while the Lease differs from `spec.paused`. It can then also have `RequestRefused`.
    Pausing,
    LeaderDoesNotStop,
    PauseNotEnabled,
    // A reason of both `Ready` and `Held`.
    LeaseConflict,
    // The reasons of `Held`.
    LeaseHeld,
    Paused,
    LeaseReleased,
    LeaseExpired,
    LeaderCrashed,
    HolderWiped,
    LeaseFree,
    LeaseNotFound,
    // The reasons of `CrashTakeover`.
    InEffect,
    NotEnabled,
    NotRequested,
    PodNotFound,
    RequestRefused,
    /// The reason of `Working` is the name of the state.
    #[serde(untagged)]
    State(StreamState),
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

/// The conditions that follow from a Lease. A stored status may lack any of them.
#[derive(Clone, Default, PartialEq, Eq)]
pub(super) struct Conditions {
    pub(super) ready: Option<Condition>,
    pub(super) held: Option<Condition>,
    pub(super) working: Option<Condition>,
}

impl Condition {
    pub(crate) fn new(reason: Reason, message: impl Into<Cow<'static, str>>, now: Timestamp) -> Self {
        use Reason::{ForeignLease, HolderWiped, InEffect, LeaseHeld, Paused, PodNotFound, State, UpToDate};
        let is_true = match reason {
            HolderWiped | PodNotFound => None,
            UpToDate | ForeignLease | LeaseHeld | Paused | InEffect | State(StreamState::Leading) => {
                Some(true)
            }
            _ => Some(false),
        };
        Self {
            is_true,
            reason: Some(reason),
            message: message.into(),
            since: whole_seconds(now),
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

impl Conditions {
    /// The conditions that follow these, now that `stream` has observed its Lease. Expiry is judged at `judged_at`.
    pub(super) fn next(&self, stream: &ObservedStream, judged_at: Timestamp, now: Timestamp) -> Self {
        let (state, why) = stream.state_without_skips(now);
        let (reason, message) = ready(stream, judged_at);
        let ready = Condition::new(reason, message, now);
        let held = match stream.lease() {
            None => Condition::new(Reason::LeaseNotFound, not_found(stream), now),
            Some(_) if reason == Reason::LeaseConflict => Condition {
                is_true: None,
                ..ready.clone()
            },
            Some(lease) => {
                let (reason, message) = held(lease, state, judged_at);
                Condition::new(reason, message, now)
            }
        };
        Self {
            ready: Some(ready.after(self.ready.as_ref())),
            held: Some(held.after(self.held.as_ref())),
            working: Some(Condition::new(Reason::State(state), why, now).after(self.working.as_ref())),
        }
    }
}

fn not_found(stream: &ObservedStream) -> String {
    let (name, lease_name) = (&stream.name, stream.lease_name().unwrap_or_default());
    let mut text = format!(
        "Nobody leads. Lease {lease_name} does not exist. The first instance that wants to lead stream {name:?} creates it."
    );
    if Naming::Exact.twin(name).as_deref() == Some(lease_name) && Naming::Exact.check(name).is_ok() {
        text += " If the instances use --exact-name or another library, its ChangeStreamLeader needs the stream's name as leaseName.";
    }
    text
}

fn ready(stream: &ObservedStream, now: Timestamp) -> (Reason, Cow<'static, str>) {
    let up_to_date = (Reason::UpToDate, "The status shows the Lease as it is.".into());
    let Some((lease, lease_name)) = stream.lease().zip(stream.lease_name()) else {
        return up_to_date;
    };
    if !lease.may_lock(&stream.name) {
        let text = format!(
            "Lease {lease_name} belongs to stream {:?}, not to {:?}. Delete this object, and create it again with another \
             leaseName or streamName.",
            shorten(lease.stream(), 200),
            stream.name
        );
        return (Reason::LeaseConflict, text.into());
    }
    if lease.foreign.is_some() && !(stream.is_declared && lease.is_blocked(now)) {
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
    up_to_date
}

// Each message is constant, without times or counts. Otherwise, the status would be written again and again.
fn held(lease: &ObservedLease, state: StreamState, now: Timestamp) -> (Reason, &'static str) {
    let lock = &lease.lock;
    let message = match lock.phase(now) {
        Phase::Free(vacancy) => return not_held(lease, vacancy, now),
        Phase::Paused { is_declared: true } => {
            "The stream is paused, so nobody leads. The holder says why. To end the pause, remove spec.paused."
        }
        Phase::Paused { is_declared: false } => {
            "The stream is paused, so nobody leads. The holder says why. `leasewarden resume` ends the pause."
        }
        Phase::Hold { .. } => "The work has ended. The lock stays held until its minimum hold is over.",
        Phase::Stalled { .. } => {
            "The work has stalled, and may still run. The lock stays held until it expires."
        }
        _ if state == StreamState::Overdue => "An instance holds the lock, but has missed its renewals.",
        _ if lock.ttl > Some(LONG_TTL) => {
            "An instance holds the lock. Its TTL is so long that the Lease does not tell whether the instance still runs."
        }
        // Other tools renew on a schedule of their own, and some jobs never do.
        _ if lock.overdue_at().is_none() => "An instance holds the lock, which has not expired.",
        Phase::Working { .. } => "An instance leads, and renews the lock in time.",
    };
    match state {
        StreamState::Paused => (Reason::Paused, message),
        _ => (Reason::LeaseHeld, message),
    }
}

fn not_held(lease: &ObservedLease, vacancy: Vacancy, now: Timestamp) -> (Reason, &'static str) {
    use Reason::{HolderWiped, LeaderCrashed, LeaseExpired, LeaseFree, LeaseReleased};
    match vacancy {
        Vacancy::PauseOver => (LeaseReleased, "Nobody leads. The pause has ended."),
        Vacancy::HoldOver | Vacancy::Expired if lease.is_blocked(now) => (
            LeaseExpired,
            "Nobody leads. The last leader did not renew the lock in time, but others wait until leaseDurationSeconds has passed.",
        ),
        Vacancy::HoldOver => (
            LeaseReleased,
            "Nobody leads. The minimum hold of the last leader is over.",
        ),
        Vacancy::Expired => (
            LeaseExpired,
            "Nobody leads. The last leader did not renew the lock in time. Any instance can take over.",
        ),
        Vacancy::Wiped if !lease.lock.has_expired(now) => (
            HolderWiped,
            "Somebody removed the leader from the Lease. The leader may not know that, so others wait until the TTL has passed.",
        ),
        Vacancy::Crashed if lease.lock.crash_reason.as_deref() == Some(WorkReport::RESTARTED) => (
            LeaderCrashed,
            "Nobody leads. The last leader crashed, and its restarted container released the lock.",
        ),
        Vacancy::Crashed => (
            LeaderCrashed,
            "Nobody leads. The last leader crashed, and the operator released the lock.",
        ),
        Vacancy::Released => (LeaseReleased, "Nobody leads. The last leader released the lock."),
        _ => (LeaseFree, "Nobody leads."),
    }
}
