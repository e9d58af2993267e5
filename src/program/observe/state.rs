//! Decides whether a stream's work gets done. kubectl, `status`, `wait`, `doctor`, the dashboard and the alerts only render this
//! [`StreamState`]. All of it is pure.

use std::{fmt, time::Duration};

use jiff::{SignedDuration, Timestamp};
use serde::{Deserialize, Serialize};

use super::{
    observation::{Observation, escaped_holder},
    stream::ObservedStream,
};
use crate::{
    lock::{Outcome, Phase, Skips, Vacancy, WorkRecord},
    support::{shell::quote, text::shorten},
};

/// A leader is overdue only after at least this long without a renewal, because observers know the store's time only to a second.
const SILENCE_MIN: Duration = Duration::from_secs(3);
/// Uninstalling a controller leaves its Lease behind. This long after its expiry, a new leader is no longer expected.
const ABANDONED_AFTER: SignedDuration = SignedDuration::from_hours(1);
/// A stream shows its skipped events, and alerts about them, for this long after the last skip.
const SKIPS_SHOWN: SignedDuration = SignedDuration::from_mins(15);

/// The state of a stream. If several apply, the first one wins. Users read these names in a status, so they must never change.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, clap::ValueEnum)]
#[value(rename_all = "verbatim")]
pub(crate) enum StreamState {
    Paused,
    /// The leader has missed its renewals, but the lock has not expired yet.
    Overdue,
    /// The work has failed and does not run again, or it has failed several times in a row, or the leader reports a lasting problem.
    Failing,
    /// An instance leads, and its work has not ended.
    Leading,
    /// The last work finished. A stream that nobody has declared is also idle if its work was stopped or its Lease was abandoned.
    Idle,
    NoLeader,
}

impl fmt::Display for StreamState {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.serialize(f)
    }
}

impl Observation {
    /// The time at which the holder becomes overdue: two thirds of the TTL after its last renewal. `None` if no renewal is expected.
    pub(crate) fn overdue_at(&self) -> Option<Timestamp> {
        let ttl = self.ttl?;
        if self.phase(Timestamp::MIN) != (Phase::Working { renews: true }) {
            return None;
        }
        let left = (ttl / 3).min(ttl.saturating_sub(SILENCE_MIN));
        self.expiry.filter(|_| !left.is_zero())?.checked_sub(left).ok()
    }

    pub(crate) fn is_overdue(&self, now: Timestamp) -> bool {
        self.overdue_at().is_some_and(|at| at <= now) && !self.has_expired(now)
    }
}

impl Skips {
    fn last(self) -> Timestamp {
        Timestamp::from_second(self.last_at).unwrap_or_default()
    }

    pub(crate) fn are_recent(self, now: Timestamp) -> bool {
        now.duration_since(self.last()) < SKIPS_SHOWN
    }
}

impl ObservedStream {
    /// Whether the work of the present or the last leader has ended, and left the lock held.
    pub(crate) fn has_left_hold(&self) -> bool {
        matches!(self.phase, Phase::Hold { .. }) || self.work.as_ref().is_some_and(|work| work.minimum_hold)
    }

    /// The state at the store's time `now`, and a text that says why. The text is safe to print.
    pub(crate) fn state(&self, now: Timestamp) -> (StreamState, String) {
        let (state, why) = self.state_without_skips(now);
        (state, why + &self.skips_note(now, true))
    }

    /// Like [`Self::state`], but leaves out the skipped events, so that a renewal does not change the text.
    pub(super) fn state_without_skips(&self, now: Timestamp) -> (StreamState, String) {
        let work = self.work.as_deref();
        let trouble = work.and_then(trouble);
        let outcome = work.and_then(|work| work.outcome);
        let sequel = match self.phase {
            Phase::Paused { .. } => {
                let reason = escaped_holder(self.pause().unwrap_or_default());
                return (StreamState::Paused, format!("The stream is paused: {reason}."));
            }
            Phase::Free(_) => " Nobody leads now.",
            _ if self.overdue_at.is_some_and(|at| at <= now) => {
                let why =
                    "The leader has missed its renewals. A standby can take over when the lock expires.";
                let why = trouble.map_or_else(|| why.to_owned(), |trouble| format!("{why} {trouble}"));
                return (StreamState::Overdue, why);
            }
            Phase::Stalled { .. } => " The work may still run, so a standby waits until the lock expires.",
            _ if outcome.is_some() => " The work has ended, but the lock is still held.",
            _ if work.is_some_and(|work| work.problem.is_some()) => "",
            _ if self.runs_after_one_failure() => " The work has started again.",
            _ => " The work has started again. A finished run or a minute of work ends this state.",
        };
        if let Some(trouble) = trouble.filter(|_| !self.was_shut_down()) {
            let state = if self.runs_after_one_failure() {
                StreamState::Leading
            } else {
                StreamState::Failing
            };
            return (state, trouble + sequel);
        }
        let (state, why) = match self.phase {
            Phase::Free(vacancy) => self.vacant(vacancy, now),
            _ if self.is_foreign() => (StreamState::Leading, "An instance of another tool leads."),
            _ => match outcome {
                None => return (StreamState::Leading, leading(work)),
                Some(outcome) => (StreamState::Idle, holding(outcome)),
            },
        };
        (state, why.to_owned())
    }

    /// Skips never change the state, because some users skip on purpose.
    pub(crate) fn recent_skips(&self, now: Timestamp) -> Option<Skips> {
        self.work.as_ref()?.skips.filter(|skips| skips.are_recent(now))
    }

    /// The text about recent skips for the column WHY, or an empty string. Without `shows_count`, renewals do not change it.
    pub(super) fn skips_note(&self, now: Timestamp, shows_count: bool) -> String {
        let Some(skips) = self.recent_skips(now) else {
            return String::new();
        };
        let events = match skips.total() {
            _ if !shows_count => format!("events in the last {} minutes", SKIPS_SHOWN.as_mins()),
            1 => format!("1 event, at {}", skips.last()),
            total => format!("{total} events so far, the last at {}", skips.last()),
        };
        let stream = quote(&shorten(&self.name, 200));
        format!(
            " Skipped {events}. `leasewarden checkpoint {stream}` shows the last error and the dead letters."
        )
    }

    /// The state of a stream that has neither a leader nor a failure.
    fn vacant(&self, vacancy: Vacancy, now: Timestamp) -> (StreamState, &'static str) {
        use StreamState::{Idle, NoLeader};
        let (work, is_declared) = (self.work.as_deref(), self.is_declared);
        let why = match vacancy {
            Vacancy::Released | Vacancy::HoldOver | Vacancy::PauseOver => {
                match work.and_then(|work| work.outcome) {
                    Some(Outcome::Finished) => return (Idle, "The last run finished."),
                    _ if is_declared => {
                        "The stream is declared, but its last leader stopped, and no other has started."
                    }
                    _ => return (Idle, "The last leader stopped, and no other has started."),
                }
            }
            Vacancy::Unused if !is_declared => return (Idle, "The lock is free."),
            Vacancy::Unused => "The stream is declared, but no instance leads it.",
            Vacancy::NoRecord if is_declared => {
                "The stream is declared, but no instance has asked for its lock."
            }
            Vacancy::NoRecord => "Nobody leads, and the store has no record of the stream.",
            Vacancy::Expired if self.is_abandoned(now) => {
                let why = "The Lease of another tool expired more than an hour ago, so it looks abandoned.";
                return (Idle, why);
            }
            Vacancy::Expired if work.is_some_and(|work| work.hold_until.is_some()) => {
                "The last run did not renew the lock in time. The job runs again only after its minimum hold."
            }
            Vacancy::Expired => {
                "The last leader did not renew the lock in time, and no other has taken over."
            }
            Vacancy::Crashed => "The last leader crashed, and no other has taken over.",
            Vacancy::Wiped => "Somebody removed the leader from the Lease.",
            Vacancy::Conflict => "The Lease belongs to another stream.",
        };
        (NoLeader, why)
    }

    /// Whether the work runs again after a single failure. As with a Pod, only a crash loop counts as failing.
    pub(crate) fn runs_after_one_failure(&self) -> bool {
        let is_first =
            |work: &WorkRecord| work.failures == 1 && work.outcome.is_none() && work.problem.is_none();
        matches!(self.phase, Phase::Working { .. }) && self.work.as_deref().is_some_and(is_first)
    }

    /// Whether another tool has abandoned its Lease. A Lease with a token is ours, even if `kubectl replace` made it look foreign.
    fn is_abandoned(&self, now: Timestamp) -> bool {
        let expiry = self.lease().and_then(|lease| lease.lock.expiry);
        self.is_foreign()
            && !self.is_declared
            && self.timeline.terms().all(|term| term.token.is_none())
            && expiry.is_some_and(|at| now.duration_since(at) >= ABANDONED_AFTER)
    }

    /// Whether the last leader was stopped while its work ran, and released the lock. Earlier failures are then hidden until the next
    /// leader starts, because none may ever come to reset them. This excludes a job, which still has to finish a run, and the end of a
    /// pause, which says nothing about the work.
    fn was_shut_down(&self) -> bool {
        let is_stopped = |work: &WorkRecord| work.outcome == Some(Outcome::Stopped) && work.finished == 0;
        self.phase == Phase::Free(Vacancy::Released)
            && self.work.as_deref().is_some_and(is_stopped)
            && self
                .timeline
                .terms()
                .next()
                .is_some_and(|last| last.pause().is_none())
    }
}

pub(crate) fn trouble(work: &WorkRecord) -> Option<String> {
    let problem = work.problem.as_ref();
    let problem = problem.map(|problem| format!("The leader reports a problem ({problem})."));
    let cause = work.failure.as_ref().map(|failure| format!(" ({failure})"));
    let cause = cause.unwrap_or_default();
    let failures = match work.failures {
        0 => None,
        1 => Some(format!("Failed once{cause}.")),
        count => Some(format!("Failed {count} times in a row{cause}.")),
    };
    problem
        .into_iter()
        .chain(failures)
        .reduce(|problem, failures| format!("{problem} {failures}"))
}

fn leading(work: Option<&WorkRecord>) -> String {
    match work.map(|work| work.watchdog_ms) {
        None => "An instance leads. It does not report on its work.".to_owned(),
        Some(None) => "The work runs, without a watchdog.".to_owned(),
        Some(Some(ms)) => format!(
            "The work runs, with a watchdog of {:?}.",
            Duration::from_millis(ms)
        ),
    }
}

fn holding(outcome: Outcome) -> &'static str {
    match outcome {
        Outcome::Finished => "The last run finished. The lock stays held for its minimum hold.",
        Outcome::Stopped => {
            "The last run was stopped, and may be incomplete. The lock stays held for its minimum hold."
        }
        _ => "The work has ended. The lock stays held for its minimum hold.",
    }
}

#[cfg(test)]
mod tests;
