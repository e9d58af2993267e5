//! The part of an [`Instance`] that keeps a job from running again too soon.
//!
//! While the job runs, its hold is only on record: the lock keeps its TTL, and other jobs stay away even if it expires. After the work, a
//! last write extends the lock itself to the end of the hold, and says how the work has ended.

use std::{
    sync::atomic::Ordering::Relaxed,
    time::{Duration, SystemTime},
};

use tokio::time::{sleep, timeout};

use super::Instance;
use crate::{
    lock::{
        Grant, LockError, LockRequest, LockState, Moment, NotHeld, Operation, Ttl, WorkReport, backend_of,
        send,
    },
    support::{log::log, request_log::log_wait, telemetry::ELECTION},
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
    /// Fails with [`LockError::Held`] if this call is a job, and the hold of another one is on record. Otherwise, sets the hold that
    /// the next acquisition puts on record.
    ///
    /// This also refuses while the other job's lock is valid, because that may expire before an acquisition arrives.
    pub(super) async fn admit_job(&self) -> Result<(), LockError> {
        if self.settings.min_hold.is_zero() {
            return Ok(());
        }
        if let Some((lock, end)) = self.hold_on_record().await? {
            return Err(LockError::Held {
                holder: lock.holder,
                acquired_at: lock.acquired_at,
                expires_at: lock.expires_at.max(Some(end)),
            });
        }
        let now = self.clock().wall().duration_since(SystemTime::UNIX_EPOCH);
        let end = now
            .unwrap_or_default()
            .saturating_add(self.settings.min_hold.min(Ttl::MAX.as_duration()));
        self.hold_until
            .store(end.as_millis().try_into().unwrap_or(u64::MAX), Relaxed);
        Ok(())
    }

    /// Waits a while if only a hold on record keeps this job away. No store reports the end of such a hold, or that somebody has
    /// released it, because the lock itself is free.
    pub(super) async fn wait_for_hold_on_record(&self) {
        if !self.settings.min_hold.is_zero()
            && let Ok(Some((lock, end))) = self.hold_on_record().await
            && lock.expired
        {
            log_wait(
                &self.stream,
                "the minimum hold of a job that has lost its lock is not over",
            );
            let left = end.duration_since(self.clock().wall()).unwrap_or_default();
            sleep(left.min(self.ttl() / 3)).await;
        }
    }

    /// The lock of another job whose hold is on record, and the end of that hold.
    async fn hold_on_record(&self) -> Result<Option<(LockState, SystemTime)>, LockError> {
        let Some(store) = backend_of(&*self.settings.locks) else {
            return Ok(None);
        };
        let record = store.record_with_work(&self.stream).await?;
        // No work begins without a token. MongoDB has a lock without one after an acquisition that its caller has given up.
        let other = record.filter(|(lock, _)| lock.holder != self.id.as_str() && lock.token.is_some());
        Ok(other.and_then(|(lock, work)| Some((lock, work.hold_on_record(self.clock().wall())?))))
    }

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

    /// Acquires the expired lock for the rest of the hold, as any contender would, so that the store learns how the job has ended. Tries
    /// until the store answers, or the hold is over.
    pub(super) async fn restore(&self, hold: &Hold) {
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
        let stream = &self.stream;
        match answer {
            Some(Ok(())) => {}
            Some(Err(error)) => {
                log!(warn, target: ELECTION, %stream, "could not record how the job has ended: {stream} is now {error}");
            }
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
