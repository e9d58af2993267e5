//! Decides whether a stream's work gets done. kubectl, `status`, `wait`, `doctor`, the dashboard and the alerts only render this
//! [`State`]. All of it is pure.

use std::{fmt, time::Duration};

use jiff::Timestamp;
use serde::{Deserialize, Serialize};

use super::{
    observation::{Holding, Observation, escaped_holder},
    stream::{LeaseDetails, ObservedStream},
};
use crate::lock::{Outcome, WorkRecord};

/// A shorter silence never makes a leader overdue, because observers know the store's time only to a second.
const SILENCE_MIN: Duration = Duration::from_secs(3);

/// The state of a stream. The first one that applies counts. Users read these names in a status, so they never change.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum State {
    Paused,
    /// The leader has missed its renewals, but the lock has not expired yet.
    Overdue,
    /// The last work failed and none has recovered since, or the leader reports a lasting problem.
    Failing,
    /// An instance leads, and its work has not ended.
    Leading,
    /// The last work finished. Or it was stopped, and nobody has declared the stream.
    Idle,
    NoLeader,
}

impl State {
    pub(crate) const ALL: [Self; 6] = [
        Self::Paused,
        Self::Overdue,
        Self::Failing,
        Self::Leading,
        Self::Idle,
        Self::NoLeader,
    ];
}

impl fmt::Display for State {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Debug::fmt(self, f)
    }
}

/// Why nobody holds a lock.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(crate) enum Vacancy {
    /// The store has no record, so nothing is known.
    #[default]
    NoRecord,
    /// The record names no last holder. Other tools release a lock like that.
    Unused,
    Released,
    Expired,
    Crashed,
    Wiped,
    /// The Lease belongs to another stream.
    Conflict,
}

impl Observation {
    /// From when on the holder has missed its renewals: after two thirds of the TTL. `None` if no renewal is expected.
    pub(crate) fn overdue_at(&self) -> Option<Timestamp> {
        let ttl = self.ttl?;
        let renews = match &self.work {
            Some(work) => work.outcome.is_none() && !work.never_renews,
            // Older replicas do not mark a minimum hold. Its TTL is the time that was left, which is hardly ever whole seconds.
            None => ttl.subsec_nanos() == 0,
        };
        if !renews || self.holding != Holding::Held || self.is_pause() {
            return None;
        }
        let left = (ttl / 3).min(ttl.saturating_sub(SILENCE_MIN));
        self.expiry.filter(|_| !left.is_zero())?.checked_sub(left).ok()
    }
}

impl ObservedStream {
    /// The state at the store's time `now`, and a sentence that says why. The sentence is safe to print. It has no times, so it
    /// does not change with a renewal.
    pub(crate) fn state(&self, now: Timestamp) -> (State, String) {
        let work = self.work.as_deref();
        let trouble = work.and_then(trouble);
        let outcome = work.and_then(|work| work.outcome);
        if let Some(reason) = self.pause() {
            let why = format!("The stream is paused: {}.", escaped_holder(reason));
            return (State::Paused, why);
        }
        if self.leader().is_none() {
            return match trouble {
                Some(trouble) => (State::Failing, format!("{trouble} Nobody leads now.")),
                None => {
                    let (state, why) = vacant(self.vacancy, outcome, self.is_declared);
                    (state, why.to_owned())
                }
            };
        }
        // The store's time is only known to a second, so `now` may be before the time at which the leader was found overdue.
        let was_overdue = self.details.as_deref().is_some_and(LeaseDetails::is_overdue);
        if was_overdue || self.overdue_at.is_some_and(|at| at <= now) {
            let why = "The leader has missed its renewals. A standby can take over when the lock expires.";
            let why = trouble.map_or_else(|| why.to_owned(), |trouble| format!("{why} {trouble}"));
            return (State::Overdue, why);
        }
        match (trouble, outcome) {
            (Some(trouble), Some(Outcome::Stalled)) => (
                State::Failing,
                format!("{trouble} The work may still run, so a standby waits until the lock expires."),
            ),
            (Some(trouble), None) if work.is_some_and(|work| work.problem.is_none()) => (
                State::Failing,
                format!(
                    "{trouble} The work has started again. A finished run or a minute of work ends this state."
                ),
            ),
            (Some(trouble), Some(_)) => (
                State::Failing,
                format!("{trouble} The work has ended, but the lock is still held."),
            ),
            (Some(trouble), None) => (State::Failing, trouble),
            (None, Some(Outcome::Finished)) => (
                State::Idle,
                "The last run finished. The lock stays held for its minimum hold.".to_owned(),
            ),
            (None, Some(_)) => (
                State::Idle,
                "The work has ended. The lock stays held for its minimum hold.".to_owned(),
            ),
            (None, None) => (State::Leading, leading(work)),
        }
    }
}

/// Says what is wrong with the work, if anything is.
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

/// The state of a stream that has neither a leader nor a failure.
fn vacant(vacancy: Vacancy, outcome: Option<Outcome>, is_declared: bool) -> (State, &'static str) {
    let why = match vacancy {
        Vacancy::Released if outcome == Some(Outcome::Finished) => {
            return (State::Idle, "The last run finished.");
        }
        Vacancy::Released if !is_declared => {
            return (State::Idle, "The last leader stopped, and no other has started.");
        }
        Vacancy::Unused if !is_declared => return (State::Idle, "The lock is free."),
        Vacancy::Released => "The stream is declared, but its last leader stopped, and no other has started.",
        Vacancy::Unused => "The stream is declared, but no instance leads it.",
        Vacancy::NoRecord if is_declared => "The stream is declared, but no instance has asked for its lock.",
        Vacancy::NoRecord => "Nobody leads, and the store has no record of the stream.",
        Vacancy::Expired => "The last leader did not renew the lock in time, and no other has taken over.",
        Vacancy::Crashed => "The last leader crashed, and no other has taken over.",
        Vacancy::Wiped => "Somebody removed the leader from the Lease.",
        Vacancy::Conflict => "The Lease belongs to another stream.",
    };
    (State::NoLeader, why)
}

#[cfg(test)]
mod tests;
