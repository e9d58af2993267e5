//! Limits how often the same problem is logged.

use std::time::Duration;

use tokio::time::Instant;

/// How often to log a problem that continues.
pub(crate) const LOG_AGAIN: Duration = Duration::from_secs(30);

/// The last logged problem, and when it was logged.
#[derive(Debug, Clone)]
pub(crate) struct LastLogged<T = ()>(Option<(T, Instant)>);

impl<T> Default for LastLogged<T> {
    fn default() -> Self {
        Self(None)
    }
}

impl<T: PartialEq> LastLogged<T> {
    /// Returns whether to log `what` now: true if it differs from the last logged problem, or if that was logged longer ago than `every`.
    pub(crate) fn is_due(&mut self, what: T, every: Duration) -> bool {
        let is_recent = |(last, at): &(T, Instant)| *last == what && at.elapsed() < every;
        let due = !self.0.as_ref().is_some_and(is_recent);
        if due {
            self.0 = Some((what, Instant::now()));
        }
        due
    }
}
