//! One attempt to lead a stream: it waits for the lock, renews it, and releases it at the end.
//!
//! All this is one task on the runtime of the store's clock, which is the thread `leasewarden` except in tests. So code that
//! blocks the user's runtime delays neither a renewal nor a takeover.

mod hold;
mod release;
mod renewal;
mod restart;
mod standby;

use std::{
    future::pending,
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering::Relaxed},
    },
    time::Duration,
};

use futures_util::future::join_all;
use tokio::{
    sync::{oneshot, watch},
    time::Instant,
};
use tokio_util::sync::CancellationToken;

use self::hold::{Extension, Hold};
use super::{
    call::{Call, WorkKind},
    events::ElectionEvent,
    leadership::Leadership,
    schedule::clamp_backoff,
    settings::Settings,
    shared::Shared,
    stop::{Stop, StopReason},
    validity::LeadershipState,
    work::{Ending, Work},
};
use crate::{
    lock::{
        Clock, FencingToken, Grant, InstanceId, LockError, LockRequest, NotHeld, Operation, Outcome,
        StreamName, WorkReport,
    },
    placement::Seat,
    support::{
        backoff::backoff,
        log::{flush, log},
        telemetry::ELECTION,
    },
};

/// The result of a call of `lead`. The caller may drop its future while the result is in the channel, so it acknowledges the
/// [`Leadership`] through the sender. Without that acknowledgement no work has run, and no minimum hold applies.
pub(super) type Answer = Result<(Leadership, oneshot::Sender<()>), LockError>;

/// The instance's side of a [`Leadership`].
struct Elected {
    state: watch::Sender<LeadershipState>,
    stop: Arc<Stop>,
    work: Arc<Work>,
    /// The caller's confirmation of the [`Answer`].
    accepted: oneshot::Receiver<()>,
}

/// One call of `lead`, from its first request until the lock is released. Its id is unique.
pub(super) struct Instance {
    pub(super) settings: Settings,
    pub(super) shared: Shared,
    pub(super) call: Call,
    pub(super) stream: StreamName,
    pub(super) id: InstanceId,
    /// Cancelled when the instance is done with the lock: it has released it, left a minimum hold, or left it to expire.
    pub(super) released: CancellationToken,
    /// The end of the hold that a job puts on record, in milliseconds since 1970. Zero for other work.
    pub(super) hold_until: AtomicU64,
}

impl Instance {
    /// Starts to compete. If the receiver of the answer is dropped, the instance gives up.
    pub(super) fn start(self) -> oneshot::Receiver<Answer> {
        let (elected, answer) = oneshot::channel();
        let guard = self.released.clone().drop_guard();
        self.clock().runtime().spawn(async move {
            // `run` borrows `self`, because moving it would store a second copy in this task's future.
            let missed = self.run(elected).await;
            let missed = missed.map(|hold| (hold, self.shared.releases.in_flight.token()));
            // Flush the log first, because the program may exit as soon as it learns of the release.
            flush().await;
            drop(guard);
            if let Some((hold, _in_flight)) = missed {
                // Boxed, so that this rare path does not enlarge the future of every instance.
                Box::pin(self.restore(&hold)).await;
            }
        });
        answer
    }

    fn clock(&self) -> &dyn Clock {
        self.settings.locks.clock()
    }

    fn ttl(&self) -> Duration {
        self.settings.ttl.as_duration()
    }

    /// Acquires, renews and releases the lock. If the lock has expired before it was extended to its minimum hold, returns the hold for a
    /// retry.
    async fn run(&self, elected: oneshot::Sender<Answer>) -> Option<Hold> {
        let _listed = self.list_for_successor();
        let seat = self
            .shared
            .replica
            .as_ref()
            .map(|replica| replica.seat(&self.stream, self.call.kind.is_finite()));
        let Elected {
            state,
            stop,
            work,
            mut accepted,
        } = self.compete(seat.as_ref(), elected).await?;
        // Count the hold from now, and not from when the request was sent: a slow store could use it up before the work begins.
        let held_until = self.clock().now() + self.settings.min_hold;
        // Cancel the work's stop tokens even if the lock service panics and unwinds this task.
        let _signal = stop.signal.clone().drop_guard();
        let valid_until = self.renew_until_end(&state, &work, &stop).await;
        if !state.is_closed() {
            // A clone has outlived the loss. The lock is left to expire, because that clone may still act.
            return None;
        }
        if accepted.try_recv().is_err() {
            work.end(Ending::NotBegun);
        }
        let report = self.last_report(&work, &stop, valid_until.is_none());
        let last_leader_check = work.facts().last_leader_check;
        if let Some(last_leader_check) = last_leader_check {
            // The program may still act on a true result of `Election::is_leader`. Give it the same safety margin as after a
            // loss. The check fell within a grant, so the lock does not expire during this wait.
            let margin = self.ttl().saturating_sub(self.settings.ttl.holder_share());
            self.clock().sleep_until(last_leader_check + margin).await;
        }
        let hold = Hold {
            end: held_until,
            report,
        };
        // After a move, leave no minimum hold, because it would keep the next leader waiting. The exception is a job that has run to its
        // end, which must not run again.
        let is_complete = self.call.kind.is_finite() && hold.report.outcome == Some(Outcome::Finished);
        let has_hold = !work.facts().never_began && (is_complete || !stop.has(StopReason::Moved));
        if has_hold && self.clock().now() < hold.end {
            let reason = state.borrow().why_lost(&self.stream).reason;
            let extension = match (valid_until, reason) {
                (Some(valid_until), _) => Box::pin(self.extend(&hold, valid_until)).await,
                (None, LockError::NotHeld(NotHeld::Expired | NotHeld::Stalled)) => Extension::TooLate,
                (None, _) => Extension::Needless,
            };
            match extension {
                Extension::Done => return None,
                Extension::TooLate => return Some(hold),
                Extension::Needless => {}
            }
        }
        self.release(&hold.report, valid_until.is_some()).await;
        None
    }

    /// How the work has ended, now that the last clone of the [`Leadership`] is gone.
    fn last_report(&self, work: &Work, stop: &Stop, was_lost: bool) -> WorkReport {
        let is_job = self.call.kind == WorkKind::Job || !self.settings.min_hold.is_zero();
        let ending = if stop.has(StopReason::Moved) || stop.has(StopReason::Shutdown) {
            Ending::Stopped
        } else if was_lost {
            Ending::lost()
        } else if !is_job || work.facts().has_ended {
            // Only for a job does a release imply success. Other work releases its lock in the same way when it is done and when
            // it shuts down.
            Ending::Unknown
        } else if work.facts().was_cancelled {
            Ending::failed("cancelled before its end")
        } else if stop.has(StopReason::Released) {
            Ending::Finished
        } else {
            // The leadership was only dropped. The job may have left early with `?`, or may be done.
            Ending::Stopped
        };
        let now = self.clock().now();
        work.close(now, ending);
        let mut report = work.report(now, self.settings.watchdog);
        report.has_recovered |= report.outcome.is_none();
        report
    }

    /// Acquires the lock, and sends the result to the caller of `lead`. Returns `None` after an error, or if the caller has gone.
    async fn compete(&self, seat: Option<&Seat>, mut elected: oneshot::Sender<Answer>) -> Option<Elected> {
        let mut may_hold = false;
        tokio::select! {
            biased;
            () = elected.closed() => {}
            () = self.let_observers_watch() => {}
            answer = self.acquire(seat, &mut may_hold) => match answer {
                Ok(grant) => {
                    let (leadership, state) = self.begin(grant);
                    for observer in &self.shared.observers {
                        observer.elected(&leadership);
                    }
                    let stop = Arc::clone(leadership.stop());
                    let work = Arc::clone(leadership.work());
                    if let Some(seat) = seat {
                        let stop = Arc::clone(&stop);
                        let work = Arc::clone(&work);
                        let locks = Arc::clone(&self.settings.locks);
                        seat.lead(leadership.token(), move || {
                            work.facts().asked_to_stop.get_or_insert(locks.clock().now());
                            stop.request(StopReason::Moved);
                        });
                    }
                    let (accept, accepted) = oneshot::channel();
                    // If the receiver is gone, this drops the Leadership, and the renewals end.
                    let _ = elected.send(Ok((leadership, accept)));
                    return Some(Elected { state, stop, work, accepted });
                }
                Err(error) => drop(elected.send(Err(error))),
            },
        }
        // No request has succeeded. Release the lock anyway if a request without an answer may still be applied.
        if may_hold && self.settings.locks.may_hold(&self.stream, &self.id).await {
            let report = WorkReport {
                outcome: Some(Outcome::Stopped),
                ..WorkReport::default()
            };
            self.release(&report, false).await;
        }
        None
    }

    /// Runs what the observers do while this instance stands by. Never completes.
    async fn let_observers_watch(&self) {
        let observers = self.shared.observers.iter();
        join_all(observers.map(|observer| observer.standing_by(&self.settings, &self.stream))).await;
        pending::<()>().await;
    }

    fn begin(&self, grant: Grant) -> (Leadership, watch::Sender<LeadershipState>) {
        let (stream, token) = (&self.stream, grant.token);
        self.notify(|| ElectionEvent::Elected {
            stream: stream.clone(),
            token,
        });
        log!(info, target: ELECTION, %stream, %instance = self.id, token = token.map(FencingToken::get), "this process leads {stream}");
        let locks = Arc::clone(&self.settings.locks);
        let (leadership, state) = Leadership::new(
            self.stream.clone(),
            self.id.to_string(),
            grant,
            locks,
            self.released.clone(),
        );
        leadership.set_competing_since(self.call.began);
        (leadership, state)
    }

    fn request(&self, operation: Operation, mut report: WorkReport) -> LockRequest<'_> {
        let is_running = operation != Operation::Release && !report.is_minimum_hold;
        report.hold_until = Some(self.hold_until.load(Relaxed)).filter(|end| is_running && *end > 0);
        LockRequest {
            grace_period: self.settings.grace_period,
            // A minimum hold must outlast the process, so the exit of the process must not free the lock.
            crash_takeover: self.settings.crash_takeover == Some(true) && self.settings.min_hold.is_zero(),
            report: self.call.reports.then_some(report),
            ..LockRequest::new(operation, &self.stream, &self.id, self.settings.ttl)
        }
    }

    fn notify(&self, event: impl FnOnce() -> ElectionEvent) {
        if let Some(listener) = &self.settings.listener {
            listener(event());
        }
    }

    /// Passes the result of a request to the observers and the event callback.
    fn report_request(&self, operation: Operation, began: Instant, error: Option<&LockError>) {
        for observer in &self.shared.observers {
            observer.requested(operation, began, error);
        }
        self.notify(|| ElectionEvent::Request {
            stream: self.stream.clone(),
            operation,
            duration: began.elapsed(),
            error: error.cloned(),
        });
    }

    /// The backoff after a failed request. Regular renewals use `schedule::retry_after` instead.
    fn retry_backoff(&self, failures: u32) -> Duration {
        let ttl = self.ttl();
        backoff(clamp_backoff(ttl / 24), clamp_backoff(ttl / 6), failures)
    }
}

#[cfg(test)]
mod tests;
