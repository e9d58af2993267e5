//! The part of an [`Instance`] that stands by: it waits for the lock without a limit, for a limited time, or not at all.

use std::time::Duration;

use tokio::{
    select,
    time::{Instant, sleep},
};
use tokio_util::sync::CancellationToken;

use super::{
    instance::Instance,
    queue::Waiter,
    schedule::{clamp_backoff, last_try},
};
use crate::{
    lock::{Grant, LockError, LockRequest, Moment, Operation, WorkReport, granted, send},
    placement::Seat,
    support::{
        last_logged::{LOG_AGAIN, LastLogged},
        log::emit,
        mutex::lock,
        request_log::log_wait,
        telemetry::ELECTION,
    },
};

/// A job outlasts an outage for half its minimum hold, and at most this long. Later, it could follow the hold of another replica.
const JOB_RETRY_MAX: Duration = Duration::from_secs(60);

/// Work has stalled in this process, and may hang here again. So standbys elsewhere get a head start for its stream.
#[derive(Clone)]
pub(super) struct Stall {
    /// When its lock expires, unless it is `released` earlier.
    expires: Moment,
    released: CancellationToken,
    /// Later takeovers must be as quick as ever.
    forget_at: Moment,
}

/// The subject of a standby's last log line: the holder, or `None` for a problem, whose text may differ each time.
type Logged = LastLogged<Option<String>>;

impl Instance {
    /// Waits for the lock. Whenever this ends or is dropped, `was_refused` says whether the latest request has shown that this instance
    /// does not hold the lock.
    pub(super) async fn acquire(
        &self,
        seat: Option<&Seat>,
        was_refused: &mut bool,
    ) -> Result<Grant, LockError> {
        let clock = self.clock();
        let deadline = clock.now() + self.elector.wait;
        let job_deadline = clock.now() + (self.elector.min_hold / 2).min(JOB_RETRY_MAX);
        let mut logged = Logged::default();
        let mut has_asked = false;
        let mut waiter = Waiter::new(&self.elector.queues, &self.stream);
        loop {
            if clock.now() < deadline {
                *was_refused = true;
                // A standby sends nothing, so it could mistake an outage for another leader. Only a last try may say `Held`.
                select! {
                    // Boxed, so that the task keeps no room for it while it leads.
                    () = Box::pin(self.wait_before_acquire(&mut waiter, seat, has_asked)) => {}
                    () = clock.sleep_until(deadline) => {}
                }
            }
            let mut answer = Box::pin(self.acquire_with_retries(
                &waiter,
                deadline,
                job_deadline,
                was_refused,
                &mut logged,
            ))
            .await;
            if answer
                .as_ref()
                .is_ok_and(|grant| self.is_too_late_to_renew(grant))
            {
                log_wait(
                    &self.stream,
                    "the lock was granted late, and is acquired again before the work begins",
                );
                // Only once, because on a slow store each grant is like that.
                answer = Box::pin(self.acquire_with_retries(
                    &waiter,
                    deadline,
                    job_deadline,
                    was_refused,
                    &mut logged,
                ))
                .await;
            }
            match answer {
                Err(error) if error.is_definite() && clock.now() < deadline => {
                    self.log_standby(&mut logged, &error);
                }
                Err(error) => return Err(error),
                Ok(grant) => {
                    waiter.won(&self.released);
                    return Ok(grant);
                }
            }
            has_asked = true;
        }
    }

    /// Whether a first renewal that is as slow as the acquisition would be too late. The work would then begin, and lose its lock.
    fn is_too_late_to_renew(&self, grant: &Grant) -> bool {
        let now = self.clock().now();
        last_try(grant, self.elector.ttl, self.elector.grace_period).since(now) < now.since(grant.sent)
    }

    async fn wait_before_acquire(&self, waiter: &mut Waiter<'_>, seat: Option<&Seat>, has_asked: bool) {
        waiter
            .wait(
                has_asked,
                self.elector.locks.changed(&self.stream, &self.id, false),
            )
            .await;
        let stall = lock(&self.elector.stalls).get(&self.stream).cloned();
        if let Some(stall) = stall
            && self.clock().now() < stall.forget_at
        {
            log_wait(
                &self.stream,
                "its work has stalled in this process, so other replicas get a head start",
            );
            // The head start must not be over before the lock is free.
            let expiry = self.clock().sleep_until(stall.expires);
            stall.released.run_until_cancelled(expiry).await;
            sleep(clamp_backoff(self.ttl() / 3)).await;
        }
        if let Some(seat) = seat {
            seat.wait_for_turn(&self.stream, &self.id).await;
        }
    }

    /// Call this when the work has stalled.
    pub(super) fn record_stall(&self) {
        let mut stalls = lock(&self.elector.stalls);
        let now = self.clock().now();
        stalls.retain(|_, stall| now < stall.forget_at);
        let stall = Stall {
            expires: now + self.ttl(),
            released: self.released.clone(),
            forget_at: now + self.ttl() * 2,
        };
        stalls.insert(self.stream.clone(), stall);
    }

    /// Sends requests until one has a definite answer. Gives up with the most useful error if a person must solve a problem, or if
    /// the `deadline` has passed and the store has had its time. A store that is only silent has at least until `job_deadline`.
    async fn acquire_with_retries(
        &self,
        waiter: &Waiter<'_>,
        deadline: Moment,
        job_deadline: Moment,
        was_refused: &mut bool,
        logged: &mut Logged,
    ) -> Result<Grant, LockError> {
        let began = Instant::now();
        let limit = deadline.max(self.clock().now() + self.elector.store_timeout);
        // It has a limit of its own, so that a closed connection does not keep a refusal out of the log.
        let mut logged_action = Logged::default();
        let mut best_error = None;
        let mut action_required_since = None;
        let mut failures = 0;
        let tries = async {
            loop {
                let asked = Instant::now();
                *was_refused = false;
                let report = WorkReport {
                    watchdog: self.elector.watchdog,
                    ..WorkReport::default()
                };
                let request = LockRequest {
                    may_wait: !self.elector.tries_once && limit == Moment::NEVER,
                    ..self.request(Operation::Acquire, report)
                };
                let answer = granted(send(&*self.elector.locks, request).await);
                self.report_request(Operation::Acquire, asked, answer.as_ref().err());
                let error = match answer {
                    Ok(grant)
                        if self.clock().now()
                            < last_try(&grant, self.elector.ttl, self.elector.grace_period) =>
                    {
                        return Ok(grant);
                    }
                    // The work would lose the lock as soon as it has begun, and a job would not run again.
                    Ok(_) => LockError::Unknown(format!(
                        "the lock service answered only after {:.1?}",
                        asked.elapsed()
                    )),
                    Err(error) => error,
                };
                if error.is_definite() {
                    *was_refused = true;
                    if action_required_since.is_some() {
                        // The log must show that the problem is solved, even if the holder is the same.
                        *logged = Logged::default();
                    }
                    return Err(error);
                }
                waiter.failed();
                if matches!(error, LockError::ActionRequired(_)) {
                    self.log_standby(&mut logged_action, &error);
                    // Replacing a RoleBinding takes a permission away for a moment. That must not end every standby. A request without an
                    // answer neither resets this time nor ends the wait: the problem may or may not be solved.
                    if asked - *action_required_since.get_or_insert(asked) >= self.ttl()
                        || self.clock().now() >= limit
                    {
                        return Err(error);
                    }
                } else {
                    self.log_standby(logged, &error);
                }
                failures += 1;
                let delay = self.retry_backoff(failures);
                log_wait(
                    &self.stream,
                    format_args!("the last try has failed. The next one is in {delay:.1?}: {error}"),
                );
                best_error = Some(error.after(best_error.take()));
                sleep(delay).await;
            }
        };
        select! {
            biased;
            answer = tries => return answer,
            () = self.clock().sleep_until(limit.max(job_deadline)) => {}
        }
        Err(best_error.unwrap_or_else(|| {
            LockError::Unknown(format!(
                "the store does not respond, or needs more than {:.0?} for a lock. `leasewarden doctor` looks for the reason",
                began.elapsed()
            ))
        }))
    }

    /// Logs why a standby does not lead: once for each holder, and every 30 s for a problem that lasts.
    fn log_standby(&self, last: &mut Logged, error: &LockError) {
        if let LockError::Held { holder, .. } = error {
            if last.is_due(Some(holder.clone()), Duration::MAX) {
                let stream = self.stream.clone();
                let error = error.clone();
                emit(move || tracing::info!(target: ELECTION, %stream, "standing by: {stream} is {error}"));
            }
        } else if last.is_due(None, LOG_AGAIN) {
            self.elector
                .retry_warnings
                .log(&self.stream, error, "cannot lead yet, trying again");
        }
    }
}

#[cfg(test)]
mod tests;
