//! [`Shared`]: the state that all calls of an elector and its clones share.

use std::{
    collections::HashMap,
    sync::{
        Arc, Mutex,
        atomic::{AtomicBool, Ordering::Relaxed},
    },
    time::Duration,
};

use tokio::time::Instant;
use tokio_util::{sync::CancellationToken, task::TaskTracker};

use super::{observer::Observer, queue::Queues, warnings::RetryWarnings};
use crate::{
    lock::{Denial, LockError, Moment, StreamName},
    placement::Replica,
    support::mutex::lock,
};

#[derive(Clone, Default)]
pub(crate) struct Shared {
    pub(super) stalls: Arc<Mutex<HashMap<StreamName, Stall>>>,
    pub(super) queues: Arc<Queues>,
    pub(super) retry_warnings: Arc<RetryWarnings>,
    pub(crate) releases: Arc<Releases>,
    /// This process's membership in `placement`.
    pub(crate) replica: Option<Arc<Replica>>,
    pub(super) observers: Vec<Arc<dyn Observer>>,
}

/// Work has stalled in this process, and may hang here again. So standbys elsewhere get a head start for its stream.
#[derive(Clone)]
pub(super) struct Stall {
    /// When the stalled work's lock expires, unless it is `released` earlier.
    pub(super) expires: Moment,
    pub(super) released: CancellationToken,
    /// When this record stops applying, so that it does not slow down later takeovers.
    pub(super) forget_at: Moment,
}

/// How long a shutdown retries releases that get only 401 or 403. `kubectl delete` removes a Role before its Pods have ended, and
/// without a limit the Pods would retry until they are killed. A binding that is only being replaced is back within this time.
const DENIAL_TIMEOUT: Duration = Duration::from_secs(5);

pub(crate) struct Releases {
    /// Tracks the releases, and the tries to restore a minimum hold.
    pub(crate) in_flight: TaskTracker,
    is_shutting_down: AtomicBool,
    /// When the current series of denials began, and the latest of them. All streams share it, because a coordinator stops them
    /// one by one, and separate timeouts would add up.
    denied: Mutex<Option<(Instant, Denial)>>,
}

impl Default for Releases {
    fn default() -> Self {
        let in_flight = TaskTracker::new();
        // Close the tracker at once, so that `wait` completes whenever no release is in flight.
        in_flight.close();
        Self {
            in_flight,
            is_shutting_down: AtomicBool::new(false),
            denied: Mutex::default(),
        }
    }
}

impl Releases {
    /// Shortens the retries of releases that get 401 or 403, so that a deleted Role does not hold up the exit.
    pub(crate) fn begin_shutdown(&self) {
        self.is_shutting_down.store(true, Relaxed);
    }

    /// Records the result of a try, and returns how much of [`DENIAL_TIMEOUT`] is left. `Duration::MAX` if that limit does not apply.
    pub(super) fn time_left_after(&self, error: Option<&LockError>, denial: Option<Denial>) -> Duration {
        if !self.is_shutting_down.load(Relaxed) {
            return Duration::MAX;
        }
        let mut denied = lock(&self.denied);
        let denial = match (error, *denied) {
            // Count a missing answer after a 401 as another 401. The API server closes the connection, so other releases get no answer.
            (Some(LockError::Unknown(_)), Some((_, Denial::Unauthorized))) => Some(Denial::Unauthorized),
            _ => error.and(denial),
        };
        let since = denied.map_or_else(Instant::now, |(since, _)| since);
        *denied = denial.map(|denial| (since, denial));
        denial.map_or(Duration::MAX, |_| DENIAL_TIMEOUT.saturating_sub(since.elapsed()))
    }
}
