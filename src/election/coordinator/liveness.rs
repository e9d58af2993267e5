//! Decides whether stalled work keeps a coordinator from competing for so long that the process should be restarted.
//!
//! Blocking code can stop all tasks and timers of the user's runtime, even before the work has begun. So the renewal thread
//! records each leadership here, and the probe only compares timestamps.

use std::{collections::HashMap, sync::Mutex, time::Duration};

use crate::{
    election::{
        leadership::{Leadership, WeakLeadership},
        observer::Observer,
    },
    lock::StreamName,
    support::mutex::lock,
};

/// Tracks a coordinator's leaderships for the liveness probe. Only a coordinator with a watchdog has one.
pub(super) struct Liveness {
    watchdog: Duration,
    ttl: Duration,
    /// The leaderships that a stream's loop is still running or releasing, including those of unregistered streams.
    leaderships: Mutex<HashMap<StreamName, WeakLeadership>>,
}

impl Liveness {
    pub(super) fn new(watchdog: Duration, ttl: Duration) -> Self {
        Self {
            watchdog,
            ttl,
            leaderships: Mutex::default(),
        }
    }

    pub(super) fn forget(&self, stream: &StreamName) {
        lock(&self.leaderships).remove(stream);
    }

    pub(super) fn has_stuck_work(&self) -> bool {
        let is_stuck = |leadership: Leadership| {
            let work = leadership.work();
            let drain_timeout = work.facts().drain_timeout.unwrap_or_default();
            let limit = self.watchdog.max(self.ttl).max(drain_timeout);
            leadership.now().since(work.stalls_at(self.watchdog)) >= limit
        };
        lock(&self.leaderships)
            .values()
            .filter_map(WeakLeadership::upgrade)
            .any(is_stuck)
    }
}

impl Observer for Liveness {
    fn elected(&self, leadership: &Leadership) {
        lock(&self.leaderships).insert(leadership.stream().clone(), leadership.downgrade());
    }
}
