//! Turns observations into leaderships and their ends. Nothing else decides how a leadership ended. All of it is pure.
//!
//! A watch passes each version of a record to [`Observation::follow`], so that an end is not lost if the next version replaces it. A
//! [`Timeline`] may then look at the latest version whenever it likes.

use std::{cmp::Reverse, time::Duration};

use jiff::Timestamp;

use super::observation::{End, Holding, Observation, Term};
use crate::crd::{Ended, HISTORY_MAX};

/// What may have happened between two observations of a lock.
#[derive(Debug, Clone, Copy)]
pub(crate) enum Gap {
    /// Nothing: a watch has reported one right after the other.
    None,
    /// A release: the store is polled, and keeps no trace of one. This is the time of the later poll.
    Poll(Timestamp),
    /// Anything.
    Unknown,
}

impl Observation {
    /// How and when the [`term`](Self::term) ended. `None` if it still lasts at `now`.
    pub(crate) fn end(&self, now: Timestamp) -> Option<End> {
        let (how, at) = match self.holding {
            Holding::Held if !self.has_expired(now) => return None,
            // Nothing has gone wrong if a pause ends by itself.
            Holding::Held if self.is_pause() => (Ended::Released, self.expiry),
            Holding::Held => (Ended::Expired, self.expiry),
            Holding::Wiped => (Ended::Wiped, self.written),
            Holding::Free => (Ended::Released, self.written),
        };
        let crash_reason = self.crash_reason.clone();
        Some(End {
            how,
            at,
            crash_reason,
        })
    }

    /// Learns how the leadership of an earlier version ended.
    pub(crate) fn follow(&mut self, earlier: &Self, gap: Gap) {
        let Some(last) = earlier.term.as_ref().filter(|last| !self.shows(last)) else {
            self.previous.clone_from(&earlier.previous);
            return;
        };
        // The API server's times are rounded down to whole seconds.
        let written_by = self
            .written
            .and_then(|at| at.checked_add(Duration::from_secs(1)).ok());
        let (replaced_by, otherwise) = match gap {
            Gap::None if self.holding == Holding::Held => {
                (written_by, Some(End::new(Ended::TakenOver, self.written)))
            }
            // Other tools release a lock by removing the holder.
            Gap::None => (written_by, Some(End::new(Ended::Released, self.written))),
            Gap::Poll(now) => {
                let next = self.term.as_ref().and_then(|next| next.from);
                (Some(now), Some(End::new(Ended::Released, next.or(Some(now)))))
            }
            Gap::Unknown => (written_by, None),
        };
        let end = replaced_by.and_then(|time| earlier.end(time)).or(otherwise);
        self.previous = end.map(|end| Box::new(ended(last.clone(), end)));
    }

    pub(super) fn shows(&self, term: &Term) -> bool {
        self.term.as_ref().is_some_and(|own| own.is_same(term))
    }
}

/// The leaderships of one stream.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct Timeline {
    /// It may be a pause.
    pub(crate) leader: Option<Term>,
    /// The latest first. Each has an end, and is here only once.
    pub(crate) past: Vec<Term>,
    /// The id of the record that was observed last. A Lease gets a new one if it is deleted and created again.
    pub(crate) record: Option<String>,
}

impl Timeline {
    /// Takes the latest version of the lock, which is in the record with this id.
    pub(crate) fn observe(&mut self, record: Option<&str>, seen: &Observation, now: Timestamp) {
        let is_deleted = self.record.as_deref() != record;
        if is_deleted {
            self.record = record.map(str::to_owned);
        }
        let mut term = seen.term.clone();
        if let Some(last) = self.leader.take() {
            match &mut term {
                // A renewal must not move the beginning, even if the leader's clock is wrong.
                Some(term) if !is_deleted && term.is_same(&last) => term.from = last.from,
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
                // It was believed to be over, but the leader renewed the lock late.
                self.past.retain(|past| !past.is_same(&term));
                self.leader = Some(term);
            }
        }
    }

    /// Adds what another observer has seen before. Where both know an end, this timeline's counts.
    pub(crate) fn merge(&mut self, earlier: Self) {
        let last = earlier
            .leader
            .map(|last| ended(last, End::new(Ended::Unknown, None)));
        for term in last.into_iter().chain(earlier.past) {
            match self.past.iter_mut().find(|known| known.is_same(&term)) {
                Some(known) if known.ended() == Some(Ended::Unknown) => *known = term,
                Some(_) => {}
                None if self.leader.as_ref().is_some_and(|leader| leader.is_same(&term)) => {}
                None => self.past.push(term),
            }
        }
        if self.past.iter().all(|term| term.from.is_some()) {
            self.past.sort_by_key(|term| Reverse((term.from, term.token)));
        }
        self.past.truncate(HISTORY_MAX);
    }

    /// The lock can no longer be observed, so nobody is known to lead.
    pub(crate) fn lose_track(&mut self) {
        if let Some(last) = self.leader.take() {
            self.remember(ended(last, End::new(Ended::Unknown, None)));
        }
    }

    /// The present term, and then the past ones.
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

    /// Since when this instance leads, or nobody does.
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
        self.past.insert(
            0,
            known
                .filter(|known| known.ended() == term.ended())
                .unwrap_or(term),
        );
        self.past.truncate(HISTORY_MAX);
    }
}

fn ended(term: Term, end: End) -> Term {
    Term {
        end: Some(end),
        ..term
    }
}

#[cfg(test)]
pub(crate) mod tests;
