//! Decides whether stalled work keeps a coordinator from competing for so long that the process should be restarted.
//!
//! The answer comes from the clock, and not from a timer, because blocked work can stop all timers of the program's runtime.

use std::{collections::HashMap, sync::Mutex, time::Duration};

use super::leadership::{Leadership, WeakLeadership};
use crate::{lock::StreamName, support::mutex::lock};

/// The leaderships with a watchdog whose end a stream still waits for. That includes streams which were unregistered.
#[derive(Default)]
pub(super) struct Liveness(Mutex<HashMap<StreamName, Watched>>);

struct Watched {
    leadership: WeakLeadership,
    watchdog: Duration,
    /// How long the work may still run after it has stalled.
    limit: Duration,
}

impl Liveness {
    pub(super) fn watch(&self, leadership: &Leadership, watchdog: Duration, limit: Duration) {
        let watched = Watched {
            leadership: leadership.downgrade(),
            watchdog,
            limit,
        };
        lock(&self.0).insert(leadership.stream().clone(), watched);
    }

    pub(super) fn forget(&self, stream: &StreamName) {
        lock(&self.0).remove(stream);
    }

    pub(super) fn has_stuck_work(&self) -> bool {
        lock(&self.0).values().any(|watched| {
            watched.leadership.upgrade().is_some_and(|leadership| {
                leadership
                    .now()
                    .since(leadership.work().stalls_at(watched.watchdog))
                    >= watched.limit
            })
        })
    }
}
