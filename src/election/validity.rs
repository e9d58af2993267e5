//! Whether a leadership is still valid, and why it was lost.

use crate::lock::{Grant, LockError, Moment, NotHeld, StreamName};

/// Decides whether the leader may act. The instance updates it after each renewal, and all clones read it.
#[derive(Debug, Clone)]
pub(super) struct LeadershipState {
    /// The grant of the last renewal. This process must stop when it ends.
    pub(super) grant: Grant,
    /// Why the renewals since then have failed. A [definite](LockError::is_definite) error has ended the leadership.
    pub(super) error: Option<LockError>,
}

impl LeadershipState {
    pub(super) fn new(grant: Grant) -> Self {
        Self { grant, error: None }
    }

    pub(super) fn is_valid(&self, now: Moment) -> bool {
        !self.error.as_ref().is_some_and(LockError::is_definite) && now < self.grant.valid_until
    }

    pub(super) fn why_lost(&self, stream: &StreamName) -> LeadershipLost {
        let unanswered = || LockError::Unknown("the lock service answered no renewal".to_owned());
        let error = self.error.clone().unwrap_or_else(unanswered);
        let (reason, last_error) = if error.is_definite() {
            (error, None)
        } else {
            (LockError::NotHeld(NotHeld::Expired), Some(error))
        };
        LeadershipLost {
            stream: stream.clone(),
            reason,
            last_error,
        }
    }
}

/// This process no longer leads the stream. Stop the stream's work. To compete again, call
/// [`LeaderElector::lead`](super::LeaderElector::lead).
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("this process no longer leads {stream}: {reason}{}", because(.last_error.as_ref()))]
#[non_exhaustive]
pub struct LeadershipLost {
    /// The stream.
    pub stream: StreamName,
    /// Why: [`LockError::Held`] if another instance leads now, or [`LockError::NotHeld`].
    pub reason: LockError,
    /// Why the lock was not renewed in time, if it has expired.
    pub last_error: Option<LockError>,
}

impl LeadershipLost {
    /// Whether the [watchdog](super::LeaderElector::watchdog) has ended the leadership.
    pub fn is_stall(&self) -> bool {
        self.reason == LockError::NotHeld(NotHeld::Stalled)
    }
}

fn because(error: Option<&LockError>) -> String {
    error.map_or_else(String::new, |error| format!(" ({error})"))
}
