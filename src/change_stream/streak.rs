//! The backoff and the read deadline of a follower, which grow with each fault in a row.

use std::time::Duration;

use super::source::READ_DEADLINE;
use crate::support::backoff::backoff;

/// The failures since the stream last made progress.
#[derive(Default)]
pub(super) struct Streak {
    retries: u32,
    pub(super) timeouts: u32,
    pub(super) has_requested_rebuild: bool,
}

impl Streak {
    pub(super) fn next_backoff(&mut self) -> Duration {
        self.retries = self.retries.saturating_add(1);
        backoff(Duration::from_millis(10), Duration::from_secs(2), self.retries)
    }

    pub(super) fn deadline(&self) -> Duration {
        READ_DEADLINE * (1 << self.timeouts.min(10))
    }
}
