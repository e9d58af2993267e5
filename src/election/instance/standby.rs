//! The part of an [`Instance`] that stands by: it waits for the lock without a limit, for a limited time, or not at all.

use std::time::Duration;

use tokio::{
    select,
    time::{Instant, sleep},
};

use super::Instance;
use crate::{
    election::{
        call::WorkKind,
        queue::{Waiter, YIELD},
        schedule::{clamp_backoff, last_try},
        shared::Stall,
    },
    lock::{Grant, LockError, LockRequest, Moment, Operation, WorkReport, backend_of, granted, send},
    placement::Seat,
    support::{
        last_logged::{LOG_AGAIN, LastLogged},
        log::log,
        mutex::lock,
        request_log::log_wait,
        telemetry::ELECTION,
    },
};

/// In an outage, a job retries for half its minimum hold, and at most this long. Another replica may have run the job
/// meanwhile, and a retry after the end of its hold would run the job again.
const JOB_RETRY_MAX: Duration = Duration::from_secs(60);
/// The store gets at least this long to answer a job, however short its hold is.
const JOB_RETRY_MIN: Duration = Duration::from_secs(2);

/// Deduplicates a standby's log lines. The key is the holder, or `None` for all errors, because their texts may differ each time.
type Logged = LastLogged<Option<String>>;

impl Instance {
    /// Waits for the lock. Whenever this ends or is dropped, `may_hold` says whether a request may have acquired the lock, so that
    /// the caller must release it.
    pub(super) async fn acquire(&self, seat: Option<&Seat>, may_hold: &mut bool) -> Result<Grant, LockError> {
        let clock = self.clock();
        let deadline = clock.now() + self.call.wait;
        let job_deadline = clock.now() + (self.settings.min_hold / 2).min(JOB_RETRY_MAX);
        let mut logged = Logged::default();
        let mut has_asked = false;
        let mut store_timeout = self.call.store_timeout;
        if self.call.wait.is_zero() && !self.settings.min_hold.is_zero() {
            store_timeout = store_timeout.min((self.settings.min_hold / 2).max(JOB_RETRY_MIN));
        }
        if self.call.is_leaving && self.call.kind.is_finite() {
            self.give_head_start().await;
            // The head start counts towards the call's limits.
            store_timeout = store_timeout.saturating_sub(YIELD.saturating_sub(self.call.wait));
        }
        let retry_until = || deadline.max(clock.now() + store_timeout);
        let release_delay = backend_of(&*self.settings.locks).and_then(|store| store.release_delay());
        let mut waiter = Waiter::new(&self.shared.queues, &self.stream, release_delay);
        loop {
            if clock.now() < deadline {
                *may_hold = false;
                // A waiting standby sends no requests, so it cannot tell an outage from a held lock. At the deadline, it
                // therefore tries once more instead of assuming `Held`.
                select! {
                    // Boxed, so that the wait takes no memory once the instance leads.
                    () = Box::pin(self.wait_before_acquire(&mut waiter, seat, has_asked)) => {}
                    () = clock.sleep_until(deadline) => {}
                }
            }
            let mut answer =
                Box::pin(self.retry_acquire(&waiter, retry_until(), job_deadline, may_hold, &mut logged))
                    .await;
            if let Ok(grant) = &answer
                && self.should_acquire_again(grant, retry_until().max(job_deadline))
            {
                log_wait(
                    &self.stream,
                    "the lock was granted late, and is acquired again before the work begins",
                );
                // Repeat only once, because on a slow store every grant arrives late.
                answer =
                    Box::pin(self.retry_acquire(&waiter, retry_until(), job_deadline, may_hold, &mut logged))
                        .await;
            }
            match answer {
                Err(error) if error.is_definite() && clock.now() < deadline => {
                    self.log_standby(&mut logged, &error);
                }
                Err(error) => return Err(error),
                Ok(grant) => {
                    waiter.won(grant.token, &self.released);
                    return Ok(grant);
                }
            }
            has_asked = true;
        }
    }

    /// Whether to acquire again, because the work would lose its lock if its first renewal were as slow as this acquisition. Acquiring
    /// again can take two writes that are just as slow. If they do not fit before `limit`, the late grant is kept instead of risking an error.
    fn should_acquire_again(&self, grant: &Grant, limit: Moment) -> bool {
        let now = self.clock().now();
        let latency = now.since(grant.sent);
        let left = last_try(grant, self.settings.ttl, self.settings.grace_period).since(now);
        left < latency && latency * 2 < limit.since(now)
    }

    /// Waits for everything in the election that delays an acquisition, in this order: earlier callers in this process, the
    /// current holder, a job's hold on record, the head start of other replicas in a shutdown or after a stall, and placement.
    async fn wait_before_acquire(&self, waiter: &mut Waiter, seat: Option<&Seat>, has_asked: bool) {
        let locks = &*self.settings.locks;
        // Ignore an error here, because the acquisition reports it.
        let awaited = async { backend_of(locks)?.awaited_token(&self.stream).await.ok()? };
        waiter
            .wait(has_asked, locks.changed(&self.stream, &self.id, false), awaited)
            .await;
        if has_asked {
            self.wait_for_hold_on_record().await;
        }
        if self.call.is_leaving && !self.call.kind.is_finite() && has_asked {
            self.give_head_start().await;
        }
        let stall = lock(&self.shared.stalls).get(&self.stream).cloned();
        if let Some(stall) = stall
            && self.clock().now() < stall.forget_at
        {
            let head_start = clamp_backoff(self.ttl() / 3);
            log_wait(
                &self.stream,
                format_args!(
                    "its work has stalled in this process, so other replicas get a head start of {head_start:.1?}"
                ),
            );
            // The head start must not be over before the lock is free.
            let expiry = self.clock().sleep_until(stall.expires);
            stall.released.run_until_cancelled(expiry).await;
            sleep(head_start).await;
        }
        if let Some(seat) = seat {
            seat.wait_for_turn(&self.stream, &self.id).await;
        }
    }

    async fn give_head_start(&self) {
        log_wait(
            &self.stream,
            "this process is stopping, so other replicas get a head start",
        );
        sleep(YIELD).await;
    }

    /// Records a [`Stall`], which delays this process's next acquisition of the stream.
    pub(super) fn record_stall(&self) {
        let mut stalls = lock(&self.shared.stalls);
        let now = self.clock().now();
        stalls.retain(|_, stall| now < stall.forget_at);
        let stall = Stall {
            expires: now + self.ttl(),
            released: self.released.clone(),
            forget_at: now + self.ttl() * 2,
        };
        stalls.insert(self.stream.clone(), stall);
    }

    /// Retries the acquisition with backoff, until it gets a grant or a definite error.
    ///
    /// It gives up with the [`LastError`](crate::lock::LastError) once both `retry_until` and `job_deadline` have passed.
    /// [`LockError::ActionRequired`] ends the retries sooner: after it has lasted for a TTL, or without waiting for `job_deadline`.
    async fn retry_acquire(
        &self,
        waiter: &Waiter,
        retry_until: Moment,
        job_deadline: Moment,
        may_hold: &mut bool,
        logged: &mut Logged,
    ) -> Result<Grant, LockError> {
        let began = Instant::now();
        // `ActionRequired` has its own rate limit in the log, so that connection errors do not hide it.
        let mut logged_action = Logged::default();
        let last_error = self.call.last_error.clone().unwrap_or_default();
        let mut action_required_since = None;
        let mut failures = 0;
        let tries_once = self.call.kind == WorkKind::Job && self.call.wait.is_zero();
        let may_wait = !tries_once && retry_until == Moment::NEVER;
        let tries = async {
            loop {
                let asked = Instant::now();
                let answer = self.acquire_once(may_wait, may_hold).await;
                self.report_request(Operation::Acquire, asked, answer.as_ref().err());
                last_error.record(answer.as_ref().err(), asked.elapsed());
                let error = match answer {
                    Ok(grant)
                        if self.clock().now()
                            < last_try(&grant, self.settings.ttl, self.settings.grace_period) =>
                    {
                        return Ok(grant);
                    }
                    // Too little of the grant is left to renew it, so retry. The work would lose the lock right after its start,
                    // and a job would not run again.
                    Ok(_) => {
                        let latency = asked.elapsed();
                        let late =
                            LockError::Unknown(format!("the lock service answered only after {latency:.1?}"));
                        last_error.record(Some(&late), latency);
                        late
                    }
                    Err(error) => error,
                };
                if error.is_definite() {
                    *may_hold = false;
                    if action_required_since.is_some() {
                        // Log the holder again even if it has not changed, so that the log shows that the problem is solved.
                        *logged = Logged::default();
                    }
                    return Err(error);
                }
                waiter.failed();
                if matches!(error, LockError::ActionRequired(_)) {
                    self.log_standby(&mut logged_action, &error);
                    // Retry for up to a TTL, because replacing a RoleBinding takes a permission away for a moment. A request without an
                    // answer neither restarts that TTL nor ends the wait: the problem may or may not be solved.
                    if asked - *action_required_since.get_or_insert(asked) >= self.ttl()
                        || self.clock().now() >= retry_until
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
                sleep(delay).await;
            }
        };
        select! {
            biased;
            answer = tries => return answer,
            () = self.clock().sleep_until(retry_until.max(job_deadline)) => {}
        }
        Err(last_error.get().unwrap_or_else(|| {
            LockError::Unknown(format!(
                "the store does not respond, or needs more than {:.0?} for the locks that this process has asked for. `leasewarden doctor` looks for the reason",
                began.elapsed()
            ))
        }))
    }

    async fn acquire_once(&self, may_wait: bool, may_hold: &mut bool) -> Result<Grant, LockError> {
        self.admit_job().await?;
        *may_hold = true;
        let report = WorkReport {
            watchdog: self.settings.watchdog,
            ..WorkReport::default()
        };
        let ask = || {
            let request = LockRequest {
                may_wait,
                ..self.request(Operation::Acquire, report.clone())
            };
            send(&*self.settings.locks, request)
        };
        let mut answer = ask().await;
        if let Err(LockError::Held { holder, .. }) = &answer
            && self.release_predecessor(holder).await?
        {
            answer = ask().await;
        }
        granted(answer)
    }

    /// Logs why a standby does not lead: once for each holder, and every 30 s for a problem that lasts.
    fn log_standby(&self, last: &mut Logged, error: &LockError) {
        if let LockError::Held { holder, .. } = error {
            if last.is_due(Some(holder.clone()), Duration::MAX) {
                log!(info, target: ELECTION, %stream = self.stream, "standing by: {stream} is {error}");
            }
        } else if last.is_due(None, LOG_AGAIN) {
            self.shared
                .retry_warnings
                .log(&self.stream, error, "cannot lead yet, trying again");
        }
    }
}

#[cfg(test)]
mod tests;
