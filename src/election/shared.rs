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
    lock::{LockError, Moment, StreamName},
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

/// How long a shutdown retries releases that the store refuses. `kubectl delete` removes a Role before its Pods have ended, and
/// without a limit the Pods would retry until they are killed. A binding that is only being replaced is back within this time.
const REFUSAL_TIMEOUT: Duration = Duration::from_secs(5);

pub(crate) struct Releases {
    /// Tracks the releases, and the tries to restore a minimum hold.
    pub(crate) in_flight: TaskTracker,
    is_shutting_down: AtomicBool,
    /// The first and the latest refusal of the current series. All streams share it, because a coordinator stops them one by one, and
    /// separate timeouts would add up.
    refused: Mutex<Option<(Instant, Instant)>>,
}

impl Default for Releases {
    fn default() -> Self {
        let in_flight = TaskTracker::new();
        // Close the tracker at once, so that `wait` completes whenever no release is in flight.
        in_flight.close();
        Self {
            in_flight,
            is_shutting_down: AtomicBool::new(false),
            refused: Mutex::default(),
        }
    }
}

impl Releases {
    /// Shortens the retries of releases that the store refuses, so that a deleted Role does not hold up the exit.
    pub(crate) fn begin_shutdown(&self) {
        self.is_shutting_down.store(true, Relaxed);
    }

    /// Records the result of a try, and returns how much of [`REFUSAL_TIMEOUT`] is left. `Duration::MAX` if that limit does not apply.
    pub(super) fn time_left_after(&self, error: Option<&LockError>) -> Duration {
        let (mut refused, now) = (lock(&self.refused), Instant::now());
        match error {
            Some(LockError::ActionRequired(_)) if self.is_shutting_down.load(Relaxed) => {
                let first = refused.map_or(now, |(first, _)| first);
                *refused = Some((first, now));
                return REFUSAL_TIMEOUT.saturating_sub(now - first);
            }
            // After a 401, the API server closes the connection, so other releases get no answer. Only a longer outage ends the series.
            Some(LockError::Unknown(_)) => {
                refused.take_if(|(_, last)| now - *last >= REFUSAL_TIMEOUT);
            }
            _ => *refused = None,
        }
        Duration::MAX
    }
}
