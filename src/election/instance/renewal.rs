//! The part of an [`Instance`] that leads: it renews the lock, and ends the leadership if the lock is lost or the work stalls.

use std::{future::pending, time::Duration};

use tokio::{
    sync::watch,
    time::{Instant, sleep, timeout},
};

use super::Instance;
use crate::{
    election::{
        events::ElectionEvent,
        schedule::{first_try, last_try, retry_after},
        stop::Stop,
        validity::LeadershipState,
        work::Work,
    },
    lock::{Grant, LockError, Message, Moment, NotHeld, Operation, WorkReport, granted, send},
    support::{log::log, telemetry::ELECTION},
};

/// A renewal that fails this late has probably timed out. So a loss names the error of an earlier try.
const LATE: Duration = Duration::from_secs(1);

impl Instance {
    /// Renews the lock until the leadership is lost, or until the last clone of the [`Leadership`] is dropped, which closes `state`.
    /// Returns the end of the last grant, or `None` if the lock was lost. After a loss, it waits for the clones only for the drain timeout.
    pub(super) async fn renew_until_end(
        &self,
        state: &watch::Sender<LeadershipState>,
        work: &Work,
        stop: &Stop,
    ) -> Option<Moment> {
        let now = || self.clock().now();
        let mut failures = 0;
        let mut in_final_window = false;
        let mut has_warned = false;
        let lost = loop {
            let last = state.borrow().grant.clone();
            let mut sent = now();
            let answer = tokio::select! {
                biased;
                // All clones are dropped. If the grant had already ended, the leadership was lost, and not released.
                () = state.closed() => break !state.borrow().is_valid(now()),
                watchdog = self.wait_for_stall(work) => {
                    if !state.borrow().is_valid(now()) {
                        break true;
                    }
                    return Box::pin(self.end_stalled(state, work, stop, watchdog)).await;
                }
                answer = async {
                    self.wait_for_next_renewal(&last, failures, in_final_window, work).await;
                    sent = now();
                    in_final_window = sent >= last_try(&last, self.settings.ttl, self.settings.grace_period);
                    // Boxed, so that the request takes no memory between renewals.
                    Box::pin(self.renew(&last, in_final_window, self.report(work, &mut has_warned))).await
                } => answer,
            };
            let Some(answer) = answer else { break true };
            failures = if answer.is_ok() { 0 } else { failures + 1 };
            match answer {
                // With a new token, `renew` has acquired the lock again, for example because another program released it. Somebody else may
                // have led in between, so this leadership is over.
                Ok(grant) if grant.token != last.token => {
                    state.send_modify(|state| state.error = Some(LockError::NotHeld(NotHeld::Released)));
                    break true;
                }
                Ok(grant) => {
                    // A leadership that has ended never resumes.
                    state.send_if_modified(|state| {
                        let valid = state.is_valid(now());
                        if valid {
                            *state = LeadershipState::new(grant);
                        }
                        valid
                    });
                }
                Err(error) => {
                    let was_cut_short = now() >= self.try_deadline(&last, in_final_window);
                    let is_late = was_cut_short || now().since(sent) >= LATE;
                    state.send_modify(|state| {
                        let earlier = state
                            .error
                            .take()
                            .filter(|earlier| earlier.outranks(&error, is_late));
                        state.error = earlier.or_else(|| Some(error.clone()));
                    });
                    if error.is_definite() {
                        break true;
                    }
                    self.shared.retry_warnings.log(
                        &self.stream,
                        &error,
                        "could not renew the lock, trying again",
                    );
                }
            }
        };
        if lost {
            self.report_lost(state, stop);
            // Count the work's overrun from now, because a contender whose clock runs too fast may already take the lock.
            self.log_if_work_outlasts(state, now()).await;
            let drain_timeout = work.facts().drain_timeout.unwrap_or(Duration::MAX);
            let _ = Box::pin(timeout(drain_timeout, state.closed())).await;
            return None;
        }
        self.notify(|| ElectionEvent::Released {
            stream: self.stream.clone(),
        });
        Some(state.borrow().grant.valid_until)
    }

    /// Completes when the work has shown no progress for the time of the watchdog, and returns that time. Cancellation safe.
    async fn wait_for_stall(&self, work: &Work) -> Duration {
        let Some(watchdog) = self.settings.watchdog else {
            return pending().await;
        };
        let clock = self.clock();
        loop {
            match work.stalls_at(watchdog) {
                Moment::NEVER => return pending().await,
                at if at <= clock.now() => return watchdog,
                at => clock.sleep_until(at).await,
            }
        }
    }

    /// Makes the leadership invalid, and reports the stall with a last renewal. Work that cannot be stopped keeps its clone, so its lock
    /// expires. Returns the end of the last grant, or `None` if the lock was lost or has expired.
    async fn end_stalled(
        &self,
        state: &watch::Sender<LeadershipState>,
        work: &Work,
        stop: &Stop,
        watchdog: Duration,
    ) -> Option<Moment> {
        let clock = self.clock();
        work.mark_stalled(clock.now(), watchdog);
        self.record_stall();
        state.send_modify(|state| state.error = Some(LockError::NotHeld(NotHeld::Stalled)));
        self.report_lost(state, stop);
        let last = state.borrow().grant.clone();
        let mut valid_until = Some(last.valid_until);
        for failures in 1.. {
            match self
                .renew(&last, true, work.report(clock.now(), self.settings.watchdog))
                .await
            {
                Some(Ok(grant)) => valid_until = (grant.token == last.token).then_some(grant.valid_until),
                Some(Err(error)) if error.is_definite() => valid_until = None,
                // Retry only while a clone exists. Once all are dropped, the release sends the report.
                Some(Err(_)) if !state.is_closed() => {
                    sleep(self.retry_backoff(failures)).await;
                    continue;
                }
                _ => {}
            }
            break;
        }
        self.log_if_work_outlasts(state, valid_until.unwrap_or(clock.now()))
            .await;
        state.closed().await;
        valid_until.filter(|end| clock.now() < *end)
    }

    /// The report for the next renewal. Also warns once if the work ignores a request to stop, and remembers that in `has_warned`.
    fn report(&self, work: &Work, has_warned: &mut bool) -> WorkReport {
        let now = self.clock().now();
        let ttl = self.settings.ttl;
        let mut report = work.report(now, self.settings.watchdog);
        let ignores_stop = !self.call.kind.is_finite()
            && work.ignores_stop(now, ttl.as_duration(), self.settings.watchdog.is_some());
        if ignores_stop {
            report.has_recovered = false;
            report.problem.get_or_insert_with(|| {
                Message::new("was asked to stop, but neither ends nor shows progress")
            });
        }
        let should_warn = ignores_stop && !*has_warned;
        *has_warned = ignores_stop;
        if should_warn {
            log!(
                warn, target: ELECTION, %stream = self.stream,
                "the work for {stream} was asked to stop, but has neither ended nor shown progress for {ttl}. It keeps the lock until the work ends, or a watchdog ends it"
            );
        }
        report
    }

    /// The deadline for a renewal and the backoff after it. Earlier tries must end when the last try is due. From then on, the
    /// deadline is the end of the `last` grant.
    fn try_deadline(&self, last: &Grant, in_final_window: bool) -> Moment {
        if in_final_window {
            last.valid_until
        } else {
            last_try(last, self.settings.ttl, self.settings.grace_period)
        }
    }

    /// Waits until the next renewal is due, or until the `last` grant has ended. `failures` counts the failed renewals since that
    /// grant. `in_final_window` says whether the latest of them began at or after [`last_try`].
    async fn wait_for_next_renewal(&self, last: &Grant, failures: u32, in_final_window: bool, work: &Work) {
        let clock = self.clock();
        if failures > 0 {
            let due = clock.now() + retry_after(self.settings.ttl, failures);
            return clock
                .sleep_until(due.min(self.try_deadline(last, in_final_window)))
                .await;
        }
        let due = first_try(last, self.settings.ttl, self.settings.grace_period);
        tokio::select! {
            () = clock.sleep_until(due.min(last.valid_until)) => {}
            () = work.urgent.notified() => {}
            // Somebody has changed the lock's record. An early renewal restores it, or shows that the lock is lost.
            () = async {
                self.settings.locks.changed(&self.stream, &self.id, true).await;
                // Limit the rate: a mutating webhook that changes each of our writes would otherwise cause a hot loop of
                // renewals.
                clock.sleep_until(last.sent + retry_after(self.settings.ttl, 1)).await;
            } => {}
        }
    }

    /// Sends one renewal. Returns `None` if the `last` grant ends before there is an answer.
    async fn renew(
        &self,
        last: &Grant,
        in_final_window: bool,
        report: WorkReport,
    ) -> Option<Result<Grant, LockError>> {
        let began = Instant::now();
        let answer = tokio::select! {
            biased;
            () = self.clock().sleep_until(self.try_deadline(last, in_final_window)) => {
                if self.clock().now() >= last.valid_until {
                    return None;
                }
                // A request that was sent during an outage may never get a reply.
                Err(LockError::Unknown(format!("the lock service did not answer within {:.1?}", began.elapsed())))
            }
            answer = send(&*self.settings.locks, self.request(Operation::Renew, report)) => granted(answer),
        };
        self.report_request(Operation::Renew, began, answer.as_ref().err());
        Some(answer)
    }

    fn report_lost(&self, state: &watch::Sender<LeadershipState>, stop: &Stop) {
        stop.signal.cancel();
        let lost = state.borrow().why_lost(&self.stream);
        self.notify(|| ElectionEvent::Lost(lost.clone()));
        log!(warn, target: ELECTION, %stream = self.stream, %instance = self.id, "{lost}");
    }

    /// Logs an error if the work outlasts the grant that ends at `valid_until`.
    async fn log_if_work_outlasts(&self, state: &watch::Sender<LeadershipState>, valid_until: Moment) {
        // The safety margin is 2/21 of the TTL (see `Ttl::holder_share`). Allow half of it.
        let late = valid_until + self.ttl() / 21;
        tokio::select! {
            () = state.closed() => {}
            () = self.clock().sleep_until(late) => {
                log!(
                    error, target: ELECTION, %stream = self.stream,
                    "this process no longer leads {stream}, but its work may still run: a clone of the Leadership has not been dropped yet, or the work blocks its thread"
                );
            }
        }
    }
}
