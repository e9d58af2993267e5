//! The part of an [`Instance`] that releases the lock, and decides how long it tries.

use std::{
    sync::{
        Mutex,
        atomic::{AtomicBool, Ordering::Relaxed},
    },
    time::Duration,
};

use http::StatusCode;
use tokio::time::{Instant, sleep};
use tokio_util::task::TaskTracker;

use super::Instance;
use crate::{
    lock::{LockError, Operation, WorkReport, send},
    support::{log::emit, mutex::lock, telemetry::ELECTION},
};

/// How long a shutdown retries releases that get only 401 or 403. `kubectl delete` removes a Role before its Pods have ended, and
/// they would retry until they are killed. A binding that is only being replaced is back within this time.
const DENIAL_TIMEOUT: Duration = Duration::from_secs(5);

/// Shared by the releases of an elector and its clones.
pub(crate) struct Releases {
    pub(crate) in_flight: TaskTracker,
    is_shutting_down: AtomicBool,
    /// When the current series of denials began, and its latest status. All streams share it, because a coordinator stops them
    /// one by one, and separate timeouts would add up.
    denied: Mutex<Option<(Instant, StatusCode)>>,
}

impl Default for Releases {
    fn default() -> Self {
        let in_flight = TaskTracker::new();
        // `wait` completes whenever a closed tracker is empty.
        in_flight.close();
        Self {
            in_flight,
            is_shutting_down: AtomicBool::new(false),
            denied: Mutex::default(),
        }
    }
}

impl Releases {
    pub(crate) fn begin_shutdown(&self) {
        self.is_shutting_down.store(true, Relaxed);
    }

    /// Records the result of a try, and returns how much of [`DENIAL_TIMEOUT`] is left. `Duration::MAX` if that limit does not apply.
    fn time_left_after(&self, error: Option<&LockError>) -> Duration {
        if !self.is_shutting_down.load(Relaxed) {
            return Duration::MAX;
        }
        let mut denied = lock(&self.denied);
        let status = match (error, *denied) {
            // After a 401, the API server closes the connection, so the releases of other streams get no answer.
            (Some(LockError::Unknown(_)), Some((_, StatusCode::UNAUTHORIZED))) => {
                Some(StatusCode::UNAUTHORIZED)
            }
            _ => error.and_then(LockError::denial),
        };
        let since = denied.map_or_else(Instant::now, |(since, _)| since);
        *denied = status.map(|status| (since, status));
        match status {
            Some(_) => DENIAL_TIMEOUT.saturating_sub(since.elapsed()),
            None => Duration::MAX,
        }
    }
}

impl Instance {
    /// Releases the lock. Tries again until the lock would have expired anyway, or until a shutdown has reached [`DENIAL_TIMEOUT`].
    pub(super) async fn release(&self, report: &WorkReport, is_held: bool) {
        let _in_flight = self.elector.releases.in_flight.token();
        let clock = self.clock();
        let expired = clock.now() + self.ttl();
        let mut was_refused = None;
        for failures in 1.. {
            let began = Instant::now();
            let error = tokio::select! {
                biased;
                answer = send(&*self.elector.locks, self.request(Operation::Release, report.clone())) => answer.err(),
                () = clock.sleep_until(expired) => return,
            };
            self.report_request(Operation::Release, began, error.as_ref());
            let time_left = self.elector.releases.time_left_after(error.as_ref());
            let Some(error) = error else { return };
            if error.is_definite() || clock.now() >= expired {
                return;
            }
            let stream = self.stream.clone();
            // Warn again when the kind of error changes, so that an earlier timeout does not hide a missing permission.
            let is_refused = matches!(error, LockError::ActionRequired(_));
            let is_new_error = was_refused != Some(is_refused);
            was_refused = Some(is_refused);
            if is_held && is_new_error {
                let message = "could not release the lock, so standbys may wait until it expires";
                self.elector.retry_warnings.log(&stream, &error, message);
            } else {
                let suffix = if time_left.is_zero() {
                    "giving up"
                } else {
                    "trying again"
                };
                emit(
                    move || tracing::debug!(target: ELECTION, %stream, %error, "could not release the lock, {suffix}"),
                );
            }
            if time_left.is_zero() {
                return;
            }
            sleep(self.retry_backoff(failures).min(time_left)).await;
        }
    }
}

#[cfg(test)]
mod tests;
