//! The part of an [`Instance`] that releases the lock, and decides how long it tries.

use tokio::time::{Instant, sleep};

use super::Instance;
use crate::{
    lock::{LockError, LockRequest, Operation, WorkReport, send},
    support::{log::log, telemetry::ELECTION},
};

impl Instance {
    /// Releases the lock. Retries until the lock would have expired anyway. In a shutdown, it gives up sooner if the store keeps refusing.
    pub(super) async fn release(&self, report: &WorkReport, is_held: bool) {
        let _in_flight = self.shared.releases.in_flight.token();
        let clock = self.clock();
        let expired = clock.now() + self.ttl();
        let mut was_refused = None;
        for failures in 1.. {
            let began = Instant::now();
            let request = LockRequest {
                work_may_run: self.call.is_for_client && !is_held,
                ..self.request(Operation::Release, report.clone())
            };
            let error = tokio::select! {
                biased;
                answer = send(&*self.settings.locks, request) => answer.err(),
                () = clock.sleep_until(expired) => return,
            };
            self.report_request(Operation::Release, began, error.as_ref());
            let time_left = self.shared.releases.time_left_after(error.as_ref());
            let Some(error) = error else { return };
            if error.is_definite() || clock.now() >= expired {
                return;
            }
            let stream = &self.stream;
            // Warn again when the kind of error changes, so that an earlier timeout does not hide a missing permission.
            let is_refused = matches!(error, LockError::ActionRequired(_));
            let is_new_error = was_refused != Some(is_refused);
            was_refused = Some(is_refused);
            if is_held && is_new_error {
                let message = "could not release the lock, so standbys may wait until it expires";
                self.shared.retry_warnings.log(stream, &error, message);
            } else {
                let suffix = if time_left.is_zero() {
                    "giving up"
                } else {
                    "trying again"
                };
                log!(debug, target: ELECTION, %stream, %error, "could not release the lock, {suffix}");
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
