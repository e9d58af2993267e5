//! Decides what the holder of a lock is doing, from its name and its [`WorkRecord`]. All of it is pure.

use std::time::Duration;

use super::{
    holder::Holder,
    work::{Outcome, WorkRecord},
};

/// The activity of a lock's holder, or the reason why the lock has no holder.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Phase {
    /// An instance leads, as far as anybody can tell. If `renews` is false, missing renewals are no sign of trouble.
    Working {
        renews: bool,
    },
    /// The watchdog has ended the work, which may still run. [`is_flagged`](Self::is_flagged_hold) is set if a minimum hold has followed.
    Stalled {
        is_flagged: bool,
    },
    /// The work has ended, and the lock is left to expire. [`is_flagged`](Self::is_flagged_hold) is set if the holder says so itself.
    Hold {
        is_flagged: bool,
    },
    /// The stream is paused. `is_declared` is set if the operator holds the pause for `spec.paused` of a `ChangeStreamLeader`.
    Paused {
        is_declared: bool,
    },
    Free(Vacancy),
}

/// Why nobody holds a lock.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Vacancy {
    /// The store has no record, so nothing is known.
    NoRecord,
    /// The record names no last holder. Other tools release a lock like that.
    Unused,
    Released,
    /// A minimum hold has expired. Like the expiry of a pause, this is not a failure.
    HoldOver,
    PauseOver,
    Expired,
    Crashed,
    Wiped,
    /// The record belongs to another stream.
    Conflict,
}

impl Default for Phase {
    fn default() -> Self {
        Self::Free(Vacancy::NoRecord)
    }
}

impl Phase {
    /// The phase while `holder` has the lock. `ttl` is the holder's exact TTL, which only some stores report.
    pub(crate) fn of(holder: &str, work: Option<&WorkRecord>, ttl: Option<Duration>) -> Self {
        if Holder::of(holder).is_pause() {
            let is_declared = Holder::of(holder).is_declared_pause();
            return Self::Paused { is_declared };
        }
        let Some(work) = work else {
            // In the format of commit 4f28e4cf, a minimum hold has no flag. Its TTL is the remaining time, which is rarely whole seconds.
            let renews = ttl.is_none_or(|ttl| ttl.subsec_nanos() == 0);
            return Self::Working { renews };
        };
        let is_flagged = work.minimum_hold;
        match work.outcome {
            Some(Outcome::Stalled) => Self::Stalled { is_flagged },
            None | Some(Outcome::Unknown) if !is_flagged => Self::Working {
                renews: work.outcome.is_none() && !work.never_renews,
            },
            _ => Self::Hold { is_flagged },
        }
    }

    /// Whether the holder itself says that no work runs. Only then may a pause take the lock from an instance.
    pub(crate) fn is_flagged_hold(self) -> bool {
        matches!(self, Self::Hold { is_flagged } | Self::Stalled { is_flagged } if is_flagged)
    }

    /// The phase that follows when the lock runs out.
    pub(crate) fn expired(self) -> Self {
        Self::Free(match self {
            Self::Working { .. } | Self::Stalled { .. } => Vacancy::Expired,
            Self::Hold { .. } => Vacancy::HoldOver,
            Self::Paused { .. } => Vacancy::PauseOver,
            Self::Free(vacancy) => vacancy,
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_outcome_makes_a_hold_but_only_the_flag_lets_a_pause_replace_it() {
        for (work, when_expired, is_flagged) in [
            ("null", Vacancy::Expired, false),
            ("{}", Vacancy::Expired, false),
            (r#"{"outcome": "postponed"}"#, Vacancy::Expired, false),
            (r#"{"outcome": "stalled"}"#, Vacancy::Expired, false),
            (
                r#"{"outcome": "stalled", "minimum_hold": true}"#,
                Vacancy::Expired,
                true,
            ),
            (r#"{"outcome": "stopped"}"#, Vacancy::HoldOver, false),
            (
                r#"{"outcome": "failed", "minimum_hold": true}"#,
                Vacancy::HoldOver,
                true,
            ),
        ] {
            let record: Option<WorkRecord> = serde_json::from_str(work).unwrap();
            let of = |holder| Phase::of(holder, record.as_ref(), None);
            assert_eq!(of("a").expired(), Phase::Free(when_expired), "{work}");
            assert_eq!(of("a").is_flagged_hold(), is_flagged, "{work}");
            assert_eq!(of("paused: why (kim)"), Phase::Paused { is_declared: false });
        }
    }
}
