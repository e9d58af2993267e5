//! Turns observations into leaderships and their ends. Nothing else decides how a leadership ended. All of it is pure.
//!
//! A watch passes each version of a record to [`Observation::follow`], so that the end of a leadership is not lost when the next version
//! overwrites it. A [`Timeline`] then needs only the latest version, and can read it at any time.

use std::{cmp::Reverse, time::Duration};

use jiff::Timestamp;

use super::observation::{End, Holding, Observation, Term};
use crate::{
    crd::{Ended, HISTORY_MAX},
    lock::{Message, Outcome, Phase, Vacancy, WorkRecord},
};

/// A poll that comes later than this after an expiry cannot tell whether the holder has renewed and released the lock in between.
const POLL_DELAY_MAX: Duration = Duration::from_secs(3);

/// The changes that may have been missed between two observations of a lock.
#[derive(Debug, Clone, Copy)]
pub(crate) enum Gap {
    /// Nothing was missed: a watch reported the two versions one right after the other.
    None,
    /// A release may have been missed, because the store is polled and keeps no trace of releases. Holds the time of the later poll.
    Poll(Timestamp),
    /// Any change may have been missed.
    Unknown,
}

impl Observation {
    /// How and when the [`term`](Self::term) ended. `None` if it still lasts at `now`.
    pub(crate) fn end(&self, now: Timestamp) -> Option<End> {
        let Phase::Free(vacancy) = self.phase(now) else {
            return None;
        };
        let (how, at) = match vacancy {
            Vacancy::HoldOver | Vacancy::PauseOver => (Ended::Released, self.expiry),
            Vacancy::Expired => (Ended::Expired, self.expiry),
            Vacancy::Wiped => (Ended::Wiped, self.written),
            _ => (Ended::Released, self.written),
        };
        Some(self.end_as(how, at))
    }

    fn end_as(&self, how: Ended, at: Option<Timestamp>) -> End {
        let outcome = self.outcome();
        let failed = self
            .work
            .as_ref()
            .filter(|_| outcome.is_some_and(Outcome::is_failure));
        End {
            crash_reason: self.crash_reason.clone(),
            outcome,
            failure: failed.and_then(|work| work.failure.clone()),
            ..End::new(how, at)
        }
    }

    /// The end of a term whose record was gone at the poll at `now`, which found `next` instead.
    fn polled_end(&self, next: &Self, now: Timestamp) -> End {
        let by = next.term.as_ref().and_then(|term| term.from).unwrap_or(now);
        let expired = self.end(by);
        let at = expired.as_ref().map_or(Some(by), |end| {
            end.at
                .filter(|at| by.duration_since(*at).unsigned_abs() <= POLL_DELAY_MAX)
        });
        let unknown = self.end_as(Ended::Unknown, at);
        if self.outcome().is_some() || matches!(self.last_phase(), Phase::Paused { .. }) {
            // No work ran any more, so nobody renewed the lock.
            return expired.unwrap_or(End {
                is_freed: true,
                ..unknown
            });
        }
        let (before, before_cause) = self.earlier_failures();
        let (after, cause) = next.earlier_failures();
        if after == 0 || (after == before && (cause.is_none() || cause == before_cause)) {
            return End {
                is_freed: expired.is_none(),
                ..unknown
            };
        }
        let replica = self.term.as_ref().and_then(Term::replica);
        let how = match cause.map(|cause| (cause.expired_replica(), cause.is_stall())) {
            // Leaders that no poll has seen have failed too, or may have failed instead.
            _ if after != before.saturating_add(1) || at.is_none() => return unknown,
            Some((Some(other), _)) if Some(other) != replica => return unknown,
            Some((Some(_), _)) => Ended::Expired,
            Some((None, false)) => Ended::Released,
            // Stalled work may have released the lock, or left it to expire.
            Some((None, true)) | None => Ended::Unknown,
        };
        let is_stall = cause.is_some_and(Message::is_stall);
        End {
            crash_reason: cause.and_then(Message::crash_reason).map(str::to_owned),
            outcome: Some(if is_stall {
                Outcome::Stalled
            } else {
                Outcome::Failed
            }),
            failure: cause.cloned(),
            ..End::new(how, at)
        }
    }

    /// How many leaderships in a row have failed before this one, and why the last one did. An own failure has overwritten that cause.
    fn earlier_failures(&self) -> (u32, Option<&Message>) {
        match self.work.as_deref() {
            None => (0, None),
            Some(work) if self.outcome().is_some_and(Outcome::is_failure) => {
                (work.failures.saturating_sub(1), None)
            }
            Some(work) => (work.failures, work.failure.as_ref()),
        }
    }

    /// Sets `previous` to the leadership of the `earlier` version and its end. If that leadership goes on, copies `earlier.previous`.
    pub(crate) fn follow(&mut self, earlier: &Self, gap: Gap) {
        let Some(last) = earlier.term.as_ref().filter(|last| !self.shows(last)) else {
            self.previous.clone_from(&earlier.previous);
            return;
        };
        // The API server's times are rounded down to whole seconds.
        let written_by = self
            .written
            .and_then(|at| at.checked_add(Duration::from_secs(1)).ok());
        let own_end = || written_by.and_then(|time| earlier.end(time));
        let cut_short = |how| own_end().or_else(|| Some(earlier.end_as(how, self.written)));
        let is_replaced = matches!(
            (earlier.last_phase(), self.last_phase()),
            (Phase::Hold { .. } | Phase::Paused { .. }, Phase::Paused { .. })
        );
        let end = match gap {
            Gap::None if self.holding == Holding::Held && !is_replaced => cut_short(Ended::TakenOver),
            // Other tools release a lock by removing the holder.
            Gap::None => cut_short(Ended::Released),
            Gap::Poll(now) => Some(earlier.polled_end(self, now)),
            Gap::Unknown => own_end(),
        };
        self.previous = end.map(|end| Box::new(ended(last.clone(), end)));
    }

    pub(super) fn shows(&self, term: &Term) -> bool {
        self.term.as_ref().is_some_and(|own| own.is_same(term))
    }
}

/// The leaderships of one stream.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct Timeline {
    /// The present leadership or pause.
    pub(crate) leader: Option<Term>,
    /// The past leaderships, the latest first. Each has an end, and appears only once.
    pub(crate) past: Vec<Term>,
    /// The id of the record that was observed last. A Lease gets a new one if it is deleted and created again.
    pub(crate) record: Option<String>,
}

impl Timeline {
    /// Updates the timeline from `seen`, the latest version of the lock. `record` is the id of the record that holds it.
    pub(crate) fn observe(&mut self, record: Option<&str>, seen: &Observation, now: Timestamp) {
        let is_deleted = self.record.as_deref() != record;
        if is_deleted {
            self.record = record.map(str::to_owned);
        }
        let mut term = seen.term.clone();
        if let Some(last) = self.leader.take() {
            match &mut term {
                // A renewal must not move the beginning, even if the leader's clock is wrong.
                Some(term) if !is_deleted && term.is_same(&last) => {
                    (term.from, term.transitions) = (last.from, last.transitions.or(term.transitions));
                }
                _ => {
                    let known = seen
                        .previous
                        .as_deref()
                        .filter(|previous| previous.is_same(&last));
                    let how = if is_deleted {
                        Ended::Deleted
                    } else {
                        Ended::Unknown
                    };
                    self.remember(known.cloned().unwrap_or_else(|| ended(last, End::new(how, None))));
                }
            }
        }
        let Some(term) = term else { return };
        match seen.end(now) {
            Some(end) => self.remember(ended(term, end)),
            None => {
                // Remove the term from the past ones. It is there if it seemed to have expired, and the leader then renewed the lock late.
                self.past.retain(|past| !past.is_same(&term));
                self.leader = Some(term);
            }
        }
    }

    /// Sets the outcome of the past leadership `last`, if the counts of failed and finished runs in `seen` prove it. `before` is the last
    /// work record that was seen during `last`.
    pub(super) fn infer_outcome(&mut self, last: &Term, before: &WorkRecord, seen: &Observation) {
        let Some((next, after)) = seen.term.as_ref().zip(seen.work.as_ref()) else {
            return;
        };
        let acquisitions = match (last.transitions.zip(next.transitions), last.token.zip(next.token)) {
            (Some((last, next)), _) => i64::from(next) - i64::from(last),
            // Tokens may skip numbers. The difference is then too high, so no count matches it and no outcome is inferred.
            (None, Some((last, next))) => next.saturating_sub(last),
            (None, None) => return,
        };
        let past = self.past.iter_mut().find(|past| past.is_same(last));
        let end = past.and_then(|past| past.end.as_mut());
        let Some(end) =
            end.filter(|end| acquisitions > 0 && end.outcome.is_none() && end.how != Ended::Deleted)
        else {
            return;
        };
        // Each leadership adds at most one to a count. So if a count rose by the number of ended leaderships, they all had that outcome.
        let ends = acquisitions.saturating_add(i64::from(seen.outcome().is_some()));
        let rose = |before: u32, after: u32| i64::from(after) - i64::from(before) == ends;
        if rose(before.failures, after.failures) {
            end.outcome = Some(Outcome::Failed);
            end.failure = after.failure.clone().filter(|_| ends == 1);
        } else if rose(before.finished, after.finished) {
            end.outcome = Some(Outcome::Finished);
        }
    }

    /// Merges in the `earlier` timeline of another observer. If both know how or when a leadership ended, this timeline wins.
    pub(crate) fn merge(&mut self, earlier: Self) {
        let last = earlier
            .leader
            .map(|last| ended(last, End::new(Ended::Unknown, None)));
        for term in last.into_iter().chain(earlier.past) {
            match self.past.iter_mut().find(|known| known.is_same(&term)) {
                Some(known) if known.ended() == Some(Ended::Unknown) && known.to().is_none() => {
                    *known = completed(term, known);
                }
                Some(known) => *known = completed(known.clone(), &term),
                None if self.leader.as_ref().is_some_and(|leader| leader.is_same(&term)) => {}
                None => self.past.push(term),
            }
        }
        if self.past.iter().all(|term| term.from.is_some()) {
            self.past.sort_by_key(|term| Reverse((term.from, term.token)));
        }
        self.past.truncate(HISTORY_MAX);
    }

    /// Ends the present leadership as `Unknown`, because the lock can no longer be observed.
    pub(crate) fn lose_track(&mut self) {
        if let Some(last) = self.leader.take() {
            self.remember(ended(last, End::new(Ended::Unknown, None)));
        }
    }

    pub(crate) fn terms(&self) -> impl Iterator<Item = &Term> {
        self.leader.iter().chain(&self.past)
    }

    /// The leadership right before the present one, or the last one if nobody leads. `None` if it was missed.
    pub(crate) fn previous(&self) -> Option<&Term> {
        let previous = self.past.first()?;
        let follows =
            |leader: &Term| previous.transitions.and_then(|count| count.checked_add(1)) == leader.transitions;
        (self.leader.as_ref().is_none_or(follows) || previous.ended() == Some(Ended::Deleted))
            .then_some(previous)
    }

    /// The time since which the present leader has led, or since which nobody has.
    pub(crate) fn since(&self) -> Option<Timestamp> {
        match &self.leader {
            Some(leader) => leader.from,
            None => self.past.first()?.to(),
        }
    }

    /// Puts a leadership at the top of the past ones.
    fn remember(&mut self, term: Term) {
        let known = self.past.iter().position(|past| past.is_same(&term));
        let known = known.map(|known| self.past.remove(known));
        let term = match known {
            Some(known) if known.ended() == term.ended() => completed(known, &term),
            _ => term,
        };
        self.past.insert(0, term);
        self.past.truncate(HISTORY_MAX);
    }
}

/// Returns `term`. If it has no outcome, copies the outcome from `other`, which describes the same leadership.
fn completed(mut term: Term, other: &Term) -> Term {
    if let (Some(end @ End { outcome: None, .. }), Some(other)) = (&mut term.end, &other.end) {
        (end.outcome, end.failure) = (other.outcome, other.failure.clone());
    }
    term
}

fn ended(term: Term, end: End) -> Term {
    Term {
        end: Some(end),
        ..term
    }
}

#[cfg(test)]
pub(crate) mod tests;
