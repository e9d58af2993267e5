//! The result of one read of a lock, in the same form for all stores. [`timeline`](super::timeline) derives the leaderships from it.

use std::{
    fmt,
    time::{Duration, SystemTime},
};

use jiff::Timestamp;
use serde::Serialize;

use crate::{
    FencingToken,
    crd::Ended,
    lock::{Holder, Message, Outcome, Phase, Vacancy, WorkRecord},
    program::text::{printable, shorten},
    stores::StoredLock,
};

/// How many bytes of a holder's id are shown. Other tools may write an id of any length.
pub(super) const HOLDER_MAX: usize = 1024;

/// One version of a lock's record. The default stands for no record. All times are on the store's clock.
#[derive(Debug, Clone, Default)]
pub(crate) struct Observation {
    /// The present leadership, or else the last one, without its end. `None` if the record does not tell.
    pub(crate) term: Option<Term>,
    pub(crate) holding: Holding,
    /// When the lock expires unless it is renewed.
    pub(crate) expiry: Option<Timestamp>,
    /// Whether the store itself reports the lock as expired or released. Always false for a Lease: the API server does not judge expiry.
    pub(crate) is_over: bool,
    /// The holder's exact TTL. Without it, the holder is never overdue.
    pub(crate) ttl: Option<Duration>,
    /// When the store wrote this version.
    pub(crate) written: Option<Timestamp>,
    /// Why the last leader's container ended, if the operator or the restarted container released the lock for it.
    pub(crate) crash_reason: Option<String>,
    /// The report of the holder of [`term`](Self::term). `None` if it reports nothing, as with other tools.
    pub(crate) work: Option<Box<WorkRecord>>,
    /// The leadership before [`term`](Self::term), if an earlier version has shown how it ended.
    pub(crate) previous: Option<Box<Term>>,
}

/// Whether a record has a holder, even if the lock has expired.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(crate) enum Holding {
    /// The lock was never held, or its holder released it.
    #[default]
    Free,
    Held,
    /// The record has no holder, but nobody released the lock. Another tool removed the holder, which may still act.
    Wiped,
}

/// A leadership, or a pause.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Term {
    /// The holder's id, as another process wrote it. Escape it before you print it.
    pub(crate) holder: String,
    /// How often the lock had been acquired. Only Leases count that.
    pub(crate) transitions: Option<i32>,
    pub(crate) token: Option<i64>,
    pub(crate) from: Option<Timestamp>,
    /// `None` while the leadership lasts.
    pub(crate) end: Option<End>,
}

/// The end of a leadership. It is displayed as one word.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct End {
    pub(crate) how: Ended,
    pub(crate) at: Option<Timestamp>,
    /// Whether an `Unknown` end came before the expiry, and left no failure on record. The lock was then either released or deleted.
    pub(crate) is_freed: bool,
    pub(crate) crash_reason: Option<String>,
    /// How the work ended, if that is known. A pause has none.
    pub(crate) outcome: Option<Outcome>,
    /// Why the work failed or stalled.
    pub(crate) failure: Option<Message>,
}

impl Observation {
    /// Converts a lock of Redis, MongoDB or a file. A lock that is not held counts as missing, unless a work record tells how it ended.
    pub(super) fn of_record(lock: Option<StoredLock>) -> Self {
        let Some(lock) = lock.filter(|lock| !lock.state.expired || lock.work.is_some()) else {
            return Self::default();
        };
        let record = lock.state;
        let term = Term {
            transitions: None,
            token: record.token.map(FencingToken::get),
            from: record.acquired_at.and_then(timestamp),
            holder: record.holder,
            end: None,
        };
        let expiry = record.expires_at.and_then(timestamp);
        let failed = lock
            .work
            .as_ref()
            .filter(|work| work.outcome == Some(Outcome::Failed));
        let crash_reason = failed.and_then(|work| work.failure.as_ref()?.crash_reason());
        Self {
            crash_reason: crash_reason.map(str::to_owned),
            holding: if lock.is_released {
                Holding::Free
            } else {
                Holding::Held
            },
            written: expiry.filter(|_| lock.is_released),
            is_over: record.expired,
            // Drop the count of finished runs. It would be wrong, because these stores forget a finished run when its lock is released.
            work: lock.work.map(|work| Box::new(WorkRecord { finished: 0, ..work })),
            ..Self::held(term, expiry)
        }
    }

    pub(super) fn held(term: Term, expiry: Option<Timestamp>) -> Self {
        Self {
            term: Some(term),
            holding: Holding::Held,
            expiry,
            ..Self::default()
        }
    }

    /// The phase in which the last holder has left the record, even if the lock is no longer held.
    pub(super) fn last_phase(&self) -> Phase {
        match &self.term {
            Some(term) => Phase::of(&term.holder, self.work.as_deref(), self.ttl),
            None => Phase::Free(Vacancy::Unused),
        }
    }

    /// Whether the last holder left the lock to expire on purpose. The format of commit 4f28e4cf has no flag, so there the TTL decides.
    pub(crate) fn may_be_minimum_hold(&self) -> bool {
        match self.last_phase() {
            Phase::Working { renews } => !renews && self.work.is_none(),
            phase => phase.is_flagged_hold(),
        }
    }

    /// The phase at the store's time `now`.
    pub(crate) fn phase(&self, now: Timestamp) -> Phase {
        match self.holding {
            Holding::Held if self.has_expired(now) => self.last_phase().expired(),
            Holding::Held => self.last_phase(),
            Holding::Wiped => Phase::Free(Vacancy::Wiped),
            Holding::Free if self.crash_reason.is_some() => Phase::Free(Vacancy::Crashed),
            Holding::Free if self.term.is_some() => Phase::Free(Vacancy::Released),
            Holding::Free => Phase::Free(Vacancy::Unused),
        }
    }

    /// How the holder's work ended. `None` for a pause, which does no work: its record only carries over the last leader's outcome.
    pub(crate) fn outcome(&self) -> Option<Outcome> {
        let is_pause = matches!(self.last_phase(), Phase::Paused { .. });
        self.work.as_ref()?.outcome.filter(|_| !is_pause)
    }

    /// Whether MongoDB has the holder, but not yet its token. The failures of earlier leaders arrive only with that.
    pub(super) fn is_being_acquired(&self) -> bool {
        !self.is_over && self.work.is_some() && self.term.as_ref().is_some_and(|term| term.token.is_none())
    }

    pub(crate) fn has_expired(&self, now: Timestamp) -> bool {
        self.expiry.is_some_and(|expiry| expiry <= now)
    }
}

impl Term {
    /// Why the stream is paused, and by whom, if this is a pause.
    pub(crate) fn pause(&self) -> Option<&str> {
        Holder::of(&self.holder).pause()
    }

    /// The Pod or host, as the standbys name it. `None` for a pause.
    pub(crate) fn replica(&self) -> Option<&str> {
        Holder::of(&self.holder).replica()
    }

    pub(crate) fn to(&self) -> Option<Timestamp> {
        self.end.as_ref()?.at
    }

    pub(crate) fn ended(&self) -> Option<Ended> {
        self.end.as_ref().map(|end| end.how)
    }

    /// Whether both are the same leadership. Their ends may differ.
    pub(crate) fn is_same(&self, other: &Self) -> bool {
        let same_acquisition = match (self.transitions, other.transitions, self.token, other.token) {
            // Some releases of fabric8 count each renewal as a transition.
            (Some(_), Some(_), None, None) if self.from.is_some() && self.from == other.from => true,
            (Some(own), Some(others), ..) => own == others && self.token == other.token,
            // Other stores than Kubernetes count no transitions, and a history in the format of commit bb5ed98e has none.
            (.., Some(own), Some(others)) => own == others,
            // Without tokens, compare the start times. Other tools write no token, and MongoDB stores it in a later write than the holder.
            _ => self.from == other.from,
        };
        // Also compare the escaped ids, because one term may come from a Lease (unescaped), and the other from a status (escaped).
        let same_holder =
            || self.holder == other.holder || escaped_holder(&self.holder) == escaped_holder(&other.holder);
        same_acquisition && same_holder()
    }
}

impl End {
    pub(crate) fn new(how: Ended, at: Option<Timestamp>) -> Self {
        Self {
            how,
            at,
            is_freed: false,
            crash_reason: None,
            outcome: None,
            failure: None,
        }
    }
}

impl fmt::Display for End {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match &self.crash_reason {
            Some(reason) => write!(f, "Crashed({reason})"),
            None => self.how.serialize(f),
        }
    }
}

/// A holder's id as the operator writes it. Applying this twice changes nothing more.
pub(crate) fn escaped_holder(holder: &str) -> String {
    shorten(&printable(holder), HOLDER_MAX)
}

/// Rounds down to whole seconds, because the API server stores the times in a status without fractions.
pub(super) fn whole_seconds(at: Timestamp) -> Timestamp {
    let seconds = at.as_second() - i64::from(at.subsec_nanosecond() < 0);
    Timestamp::from_second(seconds).unwrap_or(at)
}

pub(super) fn timestamp(at: SystemTime) -> Option<Timestamp> {
    Timestamp::try_from(at).ok()
}
