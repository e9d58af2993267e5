//! One attempt to lead a stream: it waits for the lock, renews it, and releases it at the end.
//!
//! All this is one task on the runtime of the store's clock, which is our own except in tests. So nothing that blocks the program's runtime delays a request, and a standby that
//! learns of a release writes at once.

use std::{
    collections::HashMap,
    sync::{Arc, Mutex},
    time::Duration,
};

use tokio::{
    sync::{oneshot, watch},
    time::{Instant, sleep},
};
use tokio_util::{sync::CancellationToken, task::TaskTracker};

use super::{
    events::{ElectionEvent, Listener},
    leadership::Leadership,
    schedule::bounded,
    stop::{Stop, StopReason},
    validity::LeadershipState,
    work::{Ending, Work},
};
use crate::{
    lock::{
        FencingToken, Grant, InstanceId, LockError, LockRequest, LockService, Moment, NotHeld, Operation,
        Outcome, StreamName, Ttl, WorkReport, granted,
    },
    placement::{Replica, Seat},
    support::{
        backoff::backoff,
        last_logged::{LOG_AGAIN, LastLogged},
        log::{emit, flush},
        mutex::lock,
        telemetry::ELECTION,
    },
};

/// The answer to a call of `lead`: the [`Leadership`], or the error that ends the competition. The caller may drop the call while the
/// answer is on its way. So it uses the sender to confirm that it has received the leadership. Only then does a minimum hold count.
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
    pub(super) locks: Arc<dyn LockService>,
    pub(super) stream: StreamName,
    pub(super) id: InstanceId,
    pub(super) ttl: Ttl,
    /// How long the lock stays held after it was acquired, even if the leadership ends earlier.
    pub(super) min_hold: Duration,
    /// How long before the end of a grant the work is stopped.
    pub(super) grace_period: Duration,
    /// Whether to wait while another instance holds the lock.
    pub(super) waits: bool,
    pub(super) is_job: bool,
    /// Whether the lock may be freed as soon as this process has ended.
    pub(super) crash_takeover: bool,
    /// How long the work may show no progress.
    pub(super) watchdog: Option<Duration>,
    /// Whether requests tell the store how the work is doing.
    pub(super) reports: bool,
    /// For each stream whose work has just stalled in this process, until when the standbys go first.
    pub(super) stalled: Arc<Mutex<HashMap<StreamName, Moment>>>,
    pub(super) listener: Listener,
    pub(super) replica: Option<Arc<Replica>>,
    pub(super) releases: TaskTracker,
}

impl Instance {
    /// Starts to compete. If the receiver of `elected` is dropped, the instance gives up. Returns a token that is cancelled when the
    /// lock has been released.
    pub(super) fn start(self, elected: oneshot::Sender<Answer>) -> CancellationToken {
        let released = CancellationToken::new();
        let when_released = released.clone();
        let guard = released.clone().drop_guard();
        self.locks.clock().runtime().spawn(async move {
            // `run` borrows `self`, because the task would keep room for it twice otherwise.
            self.run(elected, when_released).await;
            // The program may exit as soon as it learns of the release. Its last log lines must be out by then.
            flush().await;
            drop(guard);
        });
        released
    }

    async fn run(&self, elected: oneshot::Sender<Answer>, released: CancellationToken) {
        let seat = self.replica.as_ref().map(|replica| replica.seat(&self.stream));
        let Some(Elected {
            state,
            stop,
            work,
            mut accepted,
        }) = self.compete(seat.as_ref(), elected, released).await
        else {
            return;
        };
        // Not from when the request was sent: a slow store could use up the hold before the work begins.
        let held_until = self.locks.clock().now() + self.min_hold;
        let valid_until = self.renew_until_end(state, &work).await;
        let was_accepted = accepted.try_recv().is_ok();
        let was_stopped = !was_accepted || stop.has(StopReason::Moved) || stop.has(StopReason::Shutdown);
        let report = self.last_report(&work, valid_until.is_none(), was_stopped);
        let stays_held = match valid_until {
            // After a move, a minimum hold would keep the next leader waiting.
            Some(valid_until) if was_accepted && !stop.has(StopReason::Moved) => {
                self.extend_to(held_until, valid_until, &report).await
            }
            _ => false,
        };
        if !stays_held {
            self.release(&report, valid_until.is_some()).await;
        }
    }

    /// How the work has ended, now that the last clone of the [`Leadership`] is gone.
    fn last_report(&self, work: &Work, was_lost: bool, was_stopped: bool) -> WorkReport {
        let ending = if was_stopped {
            Ending::Stopped
        } else if was_lost {
            Ending::lost()
        } else if self.is_job && !work.has_ended() {
            Ending::Finished
        } else {
            Ending::Unknown
        };
        let now = self.locks.clock().now();
        work.close(now, ending);
        let mut report = work.report(now, self.watchdog);
        report.has_recovered |= report.outcome.is_none();
        report
    }

    /// Answers the call of `lead`. Returns `None` after giving up.
    async fn compete(
        &self,
        seat: Option<&Seat>,
        mut elected: oneshot::Sender<Answer>,
        released: CancellationToken,
    ) -> Option<Elected> {
        let mut was_refused = false;
        tokio::select! {
            biased;
            () = elected.closed() => {}
            answer = self.acquire(seat, &mut was_refused) => match answer {
                Ok(grant) => {
                    let (leadership, state) = self.begin(grant, released);
                    let stop = Arc::clone(leadership.stop());
                    let work = Arc::clone(leadership.work());
                    if let Some(seat) = seat {
                        let (stop, work, locks) = (Arc::clone(&stop), Arc::clone(&work), Arc::clone(&self.locks));
                        seat.lead(leadership.token(), move || {
                            work.moved(locks.clock().now());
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
        // No request has succeeded, but one without an answer may still be applied.
        if !was_refused && self.locks.may_hold(&self.stream, &self.id).await {
            let report = WorkReport {
                outcome: Some(Outcome::Stopped),
                ..WorkReport::default()
            };
            self.release(&report, false).await;
        }
        None
    }

    /// Waits for the lock. Fails only if a person must solve a problem. Whenever this ends or is dropped, `was_refused` says whether
    /// the latest request has shown that this instance does not hold the lock.
    async fn acquire(&self, seat: Option<&Seat>, was_refused: &mut bool) -> Result<Grant, LockError> {
        // Each has its own limit, so that a closed connection does not keep a refusal out of the log.
        let (mut logged_action, mut logged_other) = (LastLogged::default(), LastLogged::default());
        let mut action_required_since = None;
        let mut failures = 0;
        let yields_until = lock(&self.stalled).get(&self.stream).copied();
        loop {
            if yields_until > Some(self.locks.clock().now()) && self.waits && failures == 0 {
                *was_refused = true;
                // The work may hang here again, so a standby elsewhere gets a head start.
                sleep(bounded(self.ttl.as_duration() / 3)).await;
            }
            if let Some(seat) = seat.filter(|_| self.waits && failures == 0) {
                *was_refused = true;
                // Boxed, so that the task keeps no room for it while it leads.
                Box::pin(seat.wait_for_turn(&self.stream, &self.id)).await;
            }
            let asked = Instant::now();
            *was_refused = false;
            let error = {
                let report = WorkReport {
                    watchdog: self.watchdog,
                    ..WorkReport::default()
                };
                let answer = granted(
                    self.locks
                        .lock_request(self.request(Operation::Acquire, report))
                        .await,
                );
                self.report_request(Operation::Acquire, asked, answer.as_ref().err());
                let Err(error) = answer else { return answer };
                error
            };
            *was_refused = error.is_definite();
            if error.is_definite() && !self.waits {
                return Err(error);
            }
            let requires_action = matches!(error, LockError::ActionRequired(_));
            if error.is_definite() && action_required_since.is_some() {
                // The log must show that the problem is solved, even if the holder is the same.
                (logged_action, logged_other) = Default::default();
            }
            let logged = if requires_action {
                &mut logged_action
            } else {
                &mut logged_other
            };
            log_standby(logged, &self.stream, &error);
            if error.is_definite() {
                (action_required_since, failures) = (None, 0);
                self.locks.changed(&self.stream, &self.id, false).await;
                continue;
            }
            if requires_action {
                // Replacing a RoleBinding takes a permission away for a moment. That must not end every standby. A request without an
                // answer neither resets this time nor ends the wait: the problem may or may not be solved.
                if asked - *action_required_since.get_or_insert(asked) >= self.ttl.as_duration() {
                    return Err(error);
                }
            }
            failures += 1;
            sleep(self.pause(failures)).await;
        }
    }

    fn begin(
        &self,
        grant: Grant,
        released: CancellationToken,
    ) -> (Leadership, watch::Sender<LeadershipState>) {
        let (stream, instance, token) = (self.stream.clone(), self.id.clone(), grant.token);
        self.listener.notify(|| ElectionEvent::Elected {
            stream: stream.clone(),
            token,
        });
        emit(move || {
            let token = token.map(FencingToken::get);
            tracing::info!(target: ELECTION, %stream, %instance, token, "this process leads {stream}");
        });
        let locks = Arc::clone(&self.locks);
        Leadership::new(self.stream.clone(), self.id.to_string(), grant, locks, released)
    }

    /// Renews the lock a last time, so that it stays held until `end` without this process. Tries until `valid_until`, when the last
    /// grant ends. Returns false if the lock should be released now.
    async fn extend_to(&self, end: Moment, valid_until: Moment, report: &WorkReport) -> bool {
        let clock = self.locks.clock();
        let report = WorkReport {
            is_minimum_hold: true,
            ..report.clone()
        };
        for failures in 1.. {
            let now = clock.now();
            if now >= end {
                break;
            }
            if now >= valid_until {
                return true; // The last request may have been applied. If not, the lock expires by itself.
            }
            let ttl = Ttl::new(end.since(now)).unwrap_or(Ttl::MAX);
            let request = LockRequest {
                ttl,
                // The work has ended.
                grace_period: Duration::ZERO,
                ..self.request(Operation::Renew, report.clone())
            };
            match self.locks.lock_request(request).await {
                // `Expired`: the last grant has ended, but an extension without a reply may have been applied. Either way, the lock
                // expires by itself.
                Ok(_) | Err(LockError::NotHeld(NotHeld::Expired)) => return true,
                Err(error) if error.is_definite() => break,
                Err(_) => sleep(self.pause(failures)).await,
            }
        }
        false
    }

    pub(super) fn request(&self, operation: Operation, report: WorkReport) -> LockRequest<'_> {
        LockRequest {
            grace_period: self.grace_period,
            crash_takeover: self.crash_takeover,
            report: self.reports.then_some(report),
            ..LockRequest::new(operation, &self.stream, &self.id, self.ttl)
        }
    }

    pub(super) fn report_request(&self, operation: Operation, began: Instant, error: Option<&LockError>) {
        self.listener.notify(|| ElectionEvent::Request {
            stream: self.stream.clone(),
            operation,
            duration: began.elapsed(),
            error: error.cloned(),
        });
    }

    /// The pause before another try of a request other than a renewal.
    pub(super) fn pause(&self, failures: u32) -> Duration {
        let ttl = self.ttl.as_duration();
        backoff(bounded(ttl / 24), bounded(ttl / 6), failures)
    }

    /// Releases the lock. Tries again until the lock would have expired anyway.
    async fn release(&self, report: &WorkReport, is_held: bool) {
        let _under_way = self.releases.token();
        let clock = self.locks.clock();
        let expired = clock.now() + self.ttl.as_duration();
        let mut was_refused = None;
        for failures in 1.. {
            let began = Instant::now();
            let answer = tokio::select! {
                biased;
                answer = self.locks.lock_request(self.request(Operation::Release, report.clone())) => answer,
                () = clock.sleep_until(expired) => return,
            };
            self.report_request(Operation::Release, began, answer.as_ref().err());
            match answer {
                Err(error) if !error.is_definite() && clock.now() < expired => {
                    let stream = self.stream.clone();
                    // A time-out must not hide a missing right.
                    let is_refused = matches!(error, LockError::ActionRequired(_));
                    let is_news = was_refused.replace(is_refused) != Some(is_refused);
                    emit(move || {
                        if is_held && is_news {
                            tracing::warn!(target: ELECTION, %stream, %error, "could not release the lock, so standbys may wait until it expires");
                        } else {
                            tracing::debug!(target: ELECTION, %stream, %error, "could not release the lock, trying again");
                        }
                    });
                    sleep(self.pause(failures)).await;
                }
                _ => return,
            }
        }
    }
}

/// Logs why a standby does not lead: once for each holder, and every 30 s for a problem that lasts. `last` has the holder, or `None`
/// for a problem, whose text may differ each time.
fn log_standby(last: &mut LastLogged<Option<String>>, stream: &StreamName, error: &LockError) {
    let (holder, every) = match error {
        LockError::Held { holder, .. } => (Some(holder.clone()), Duration::MAX),
        _ => (None, LOG_AGAIN),
    };
    let held = holder.is_some();
    if !last.is_due(holder, every) {
        return;
    }
    let (stream, error) = (stream.clone(), error.clone());
    emit(move || {
        if held {
            tracing::info!(target: ELECTION, %stream, "standing by: {stream} is {error}");
        } else {
            tracing::warn!(target: ELECTION, %stream, %error, "cannot lead yet, trying again");
        }
    });
}

#[cfg(test)]
mod tests;
