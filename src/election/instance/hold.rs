//! The part of an [`Instance`] that leaves a minimum hold: the lock stays held after the work, and without this process.

use std::time::Duration;

use tokio::{
    sync::oneshot,
    time::{sleep, timeout},
};

use super::Instance;
use crate::{
    lock::{Grant, LockError, LockRequest, Moment, NotHeld, Operation, Ttl, WorkReport, send},
    support::{log::emit, mutex::lock, telemetry::ELECTION},
};

/// The minimum timeout of each request in [`Instance::restore`], so that the reply has time to arrive even with a short TTL.
const REQUEST_TIMEOUT_MIN: Duration = Duration::from_secs(5);

/// A minimum hold, which lasts until `end`.
pub(super) struct Hold {
    pub(super) end: Moment,
    /// How the work has ended.
    pub(super) report: WorkReport,
}

/// The result of the final renewal, which extends the lock to the end of the hold.
pub(super) enum Extension {
    Done,
    /// The hold is over, or somebody has taken the lock away.
    Needless,
    /// The lock has expired first.
    TooLate,
}

impl Instance {
    /// Renews the lock a last time, for the rest of the hold. Tries until `valid_until`, when the last grant ends.
    pub(super) async fn extend(&self, hold: &Hold, valid_until: Moment) -> Extension {
        let tries = async {
            let mut failures = 0;
            loop {
                match self.request_hold(hold, Operation::Renew).await {
                    Ok(_) => return Extension::Done,
                    Err(LockError::NotHeld(NotHeld::Expired)) => return Extension::TooLate,
                    Err(error) if error.is_definite() => return Extension::Needless,
                    Err(_) => failures += 1,
                }
                sleep(self.retry_backoff(failures)).await;
            }
        };
        tokio::select! {
            biased;
            () = self.clock().sleep_until(hold.end) => Extension::Needless,
            () = self.clock().sleep_until(valid_until) => Extension::TooLate,
            extension = tries => extension,
        }
    }

    /// Warns that the job may repeat. Pass the result to [`restore`](Self::restore).
    pub(super) fn miss_hold(&self) -> oneshot::Sender<()> {
        let stream = self.stream.clone();
        emit(move || {
            tracing::warn!(
                target: ELECTION, %stream,
                "the lock of {stream} has expired before its minimum hold was saved, so another replica may run the job again. Trying to take the lock for the rest of the hold"
            );
        });
        let (saved, missed) = oneshot::channel();
        *lock(&self.shared.missed_hold) = Some(missed);
        saved
    }

    /// Acquires the lock for the rest of the hold, as any contender would. Tries until the store answers, or the hold is over.
    pub(super) async fn restore(&self, hold: &Hold, saved: oneshot::Sender<()>) {
        let tries = async {
            let mut failures = 0;
            loop {
                // The store derives its timeout from the request's TTL, which here is the rest of the hold. Use a shorter
                // timeout, so that a request that is lost in an outage is retried soon.
                match timeout(
                    (self.ttl() / 2).max(REQUEST_TIMEOUT_MIN),
                    self.request_hold(hold, Operation::Acquire),
                )
                .await
                {
                    Ok(Ok(_)) => return Ok(()),
                    Ok(Err(error)) if error.is_definite() => return Err(error),
                    _ => failures += 1,
                }
                sleep(self.retry_backoff(failures)).await;
            }
        };
        let answer = tokio::select! {
            biased;
            () = self.clock().sleep_until(hold.end) => None,
            answer = tries => Some(answer),
        };
        let stream = self.stream.clone();
        match answer {
            Some(Ok(())) => {
                emit(move || tracing::info!(target: ELECTION, %stream, "saved the minimum hold of {stream}"));
                let _ = saved.send(());
            }
            Some(Err(error)) => emit(move || {
                tracing::warn!(target: ELECTION, %stream, "the job may have run twice: {stream} is now {error}");
            }),
            // The hold is over. Release the lock, because an unanswered acquisition may still be applied, and would block the
            // next run.
            None => self.release(&hold.report, false).await,
        }
    }

    async fn request_hold(&self, hold: &Hold, operation: Operation) -> Result<Option<Grant>, LockError> {
        let report = WorkReport {
            is_minimum_hold: true,
            ..hold.report.clone()
        };
        let left = hold.end.since(self.clock().now()).max(Duration::from_millis(1));
        let request = LockRequest {
            ttl: Ttl::new(left).unwrap_or(Ttl::MAX),
            // The work has ended, so it needs no time to stop.
            grace_period: Duration::ZERO,
            ..self.request(operation, report)
        };
        send(&*self.settings.locks, request).await
    }
}

#[cfg(test)]
mod tests;
