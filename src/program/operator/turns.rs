//! Limits how often something happens.

use std::time::Duration;

use tokio::time::Instant;

/// Allows `limit` turns in each `interval`.
pub(crate) struct Turns {
    limit: usize,
    interval: Duration,
    since: Option<Instant>,
    taken: usize,
}

impl Turns {
    pub(crate) fn new(limit: usize, interval: Duration) -> Self {
        Self {
            limit,
            interval,
            since: None,
            taken: 0,
        }
    }

    /// Whether there is one more turn in the present interval.
    pub(crate) fn take(&mut self, now: Instant) -> bool {
        if self.is_over(now) {
            (self.since, self.taken) = (Some(now), 0);
        }
        self.taken += 1;
        self.taken <= self.limit
    }

    /// Whether the next turn would begin a new interval.
    pub(crate) fn is_over(&self, now: Instant) -> bool {
        self.since.is_none_or(|since| since + self.interval <= now)
    }
}
