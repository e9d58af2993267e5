//! One attempt to lead a stream: it waits for the lock, renews it, and releases it at the end.
//!
//! All this is one task on our own runtime. So nothing that blocks the program's runtime delays a request, and a standby that
//! learns of a release writes at once.

use std::{sync::Arc, time::Duration};

use tokio::{
    sync::{oneshot, watch},
    time::{Instant, sleep},
};
use tokio_util::{sync::CancellationToken, task::TaskTracker};

use super::{
    events::{ElectionEvent, Listener},
    leadership::{Leadership, LeadershipState},
    schedule::{bounded, first_try, last_try, retry_after},
    stop::{Stop, StopReason},
};
use crate::{
    lock::{
        FencingToken, Grant, InstanceId, LockError, LockRequest, LockService, Moment, NotHeld, Operation,
        StreamName, Ttl, granted,
    },
    placement::{Replica, Seat},
    support::{
        backoff::backoff,
        last_logged::{LOG_AGAIN, LastLogged},
        log::{emit, flush},
        runtime::runtime,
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
    /// Whether the lock may be freed as soon as this process has ended.
    pub(super) crash_takeover: bool,
    pub(super) listener: Listener,
    pub(super) replica: Option<Arc<Replica>>,
    pub(super) releases: TaskTracker,
    #[cfg(test)]
    pub(super) is_simulated: bool,
}

impl Instance {
    /// Starts to compete. If the receiver of `elected` is dropped, the instance gives up. Returns a token that is cancelled when the
    /// lock has been released.
    pub(super) fn start(self, elected: oneshot::Sender<Answer>) -> CancellationToken {
        let released = CancellationToken::new();
        let when_released = released.clone();
        let guard = released.clone().drop_guard();
        #[cfg(test)]
        if self.is_simulated {
            // Paused time would jump while `flush` waits for another thread.
            tokio::spawn(async move {
                self.run(elected, when_released).await;
                drop(guard);
            });
            return released;
        }
        runtime().spawn(async move {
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
            mut accepted,
        }) = self.compete(seat.as_ref(), elected, released).await
        else {
            return;
        };
        let held_until = state.borrow().grant.sent + self.min_hold;
        let stays_held = match self.renew_until_end(state).await {
            // After a move, a minimum hold would keep the next leader waiting.
            Some(valid_until) if accepted.try_recv().is_ok() && !stop.has(StopReason::Moved) => {
                self.extend_to(held_until, valid_until).await
            }
            _ => false,
        };
        if !stays_held {
            self.release().await;
        }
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
                    if let Some(seat) = seat {
                        let stop = Arc::clone(&stop);
                        seat.lead(leadership.token(), move || stop.request(StopReason::Moved));
                    }
                    let (accept, accepted) = oneshot::channel();
                    // If the receiver is gone, this drops the Leadership, and the renewals end.
                    let _ = elected.send(Ok((leadership, accept)));
                    return Some(Elected { state, stop, accepted });
                }
                Err(error) => drop(elected.send(Err(error))),
            },
        }
        // No request has succeeded, but one without an answer may still be applied.
        if !was_refused && self.locks.may_hold(&self.stream, &self.id).await {
            self.release().await;
        }
        None
    }

    /// Waits for the lock. Fails only if a person must solve a problem. Whenever this ends or is dropped, `was_refused` says whether
    /// the latest request has shown that this instance does not hold the lock.
    async fn acquire(&self, seat: Option<&Seat>, was_refused: &mut bool) -> Result<Grant, LockError> {
        let mut last_logged = LastLogged::default();
        let mut action_required_since = None;
        let mut failures = 0;
        loop {
            if let Some(seat) = seat.filter(|_| self.waits && failures == 0) {
                *was_refused = true;
                // Boxed, so that the task keeps no room for it while it leads.
                Box::pin(seat.wait_for_turn(&self.stream, &self.id)).await;
            }
            let asked = Instant::now();
            *was_refused = false;
            let error = {
                let answer = granted(self.locks.lock_request(self.request(Operation::Acquire)).await);
                self.report_request(Operation::Acquire, asked, answer.as_ref().err());
                let Err(error) = answer else { return answer };
                error
            };
            *was_refused = error.is_definite();
            if error.is_definite() && !self.waits {
                return Err(error);
            }
            log_standby(&mut last_logged, &self.stream, &error);
            if error.is_definite() {
                (action_required_since, failures) = (None, 0);
                self.locks.changed(&self.stream, &self.id, false).await;
                continue;
            }
            if matches!(error, LockError::ActionRequired(_)) {
                // Replacing a RoleBinding takes a permission away for a moment. That must not end every standby.
                if asked - *action_required_since.get_or_insert(asked) >= self.ttl.as_duration() {
                    return Err(error);
                }
            } else {
                action_required_since = None;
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

    /// Renews the lock until the leadership is lost, or until the last clone of the [`Leadership`] is dropped, which closes `state`.
    /// Returns the end of the last grant, or `None` if the leadership was lost.
    async fn renew_until_end(&self, state: watch::Sender<LeadershipState>) -> Option<Moment> {
        let now = || self.locks.clock().now();
        let mut failures = 0;
        let mut is_last_try = false;
        let lost = loop {
            let last = state.borrow().grant.clone();
            let answer = tokio::select! {
                biased;
                // All clones are dropped. If the grant had already ended, the leadership was lost, and not released.
                () = state.closed() => break !state.borrow().is_valid(now()),
                answer = async {
                    self.wait_for_next_renewal(&last, failures, is_last_try).await;
                    is_last_try = now() >= last_try(&last, self.ttl, self.grace_period);
                    // Boxed, so that the task keeps no room for it between renewals.
                    Box::pin(self.renew(&last, is_last_try)).await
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
                    state.send_modify(|state| state.error = Some(error.clone()));
                    if error.is_definite() {
                        break true;
                    }
                    let stream = self.stream.clone();
                    emit(move || {
                        tracing::warn!(target: ELECTION, %stream, %error, "could not renew the lock, trying again");
                    });
                }
            }
        };
        if lost {
            self.report_lost(&state).await;
        } else {
            self.listener.notify(|| ElectionEvent::Released {
                stream: self.stream.clone(),
            });
        }
        // The lock must not be released while anything may still act as the leader.
        state.closed().await;
        (!lost).then(|| state.borrow().grant.valid_until)
    }

    /// Renews the lock a last time, so that it stays held until `end` without this process. Tries until `valid_until`, when the last
    /// grant ends. Returns false if the lock should be released now.
    async fn extend_to(&self, end: Moment, valid_until: Moment) -> bool {
        let clock = self.locks.clock();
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
                ..self.request(Operation::Renew)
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

    fn request(&self, operation: Operation) -> LockRequest<'_> {
        LockRequest {
            grace_period: self.grace_period,
            crash_takeover: self.crash_takeover,
            ..LockRequest::new(operation, &self.stream, &self.id, self.ttl)
        }
    }

    fn report_request(&self, operation: Operation, began: Instant, error: Option<&LockError>) {
        self.listener.notify(|| ElectionEvent::Request {
            stream: self.stream.clone(),
            operation,
            duration: began.elapsed(),
            error: error.cloned(),
        });
    }

    /// The pause before another try of a request other than a renewal.
    fn pause(&self, failures: u32) -> Duration {
        let ttl = self.ttl.as_duration();
        backoff(bounded(ttl / 24), bounded(ttl / 6), failures)
    }

    /// When a renewal, and the pause after it, must end: for the last try, or after that with the `last` grant.
    fn end_of_try(&self, last: &Grant, is_last_try: bool) -> Moment {
        if is_last_try {
            last.valid_until
        } else {
            last_try(last, self.ttl, self.grace_period)
        }
    }

    /// Waits until the next renewal is due, or until the `last` grant has ended. `failures` is how many renewals have failed since,
    /// and `is_last_try` is about the latest of them.
    async fn wait_for_next_renewal(&self, last: &Grant, failures: u32, is_last_try: bool) {
        let clock = self.locks.clock();
        if failures > 0 {
            let due = clock.now() + retry_after(self.ttl, failures);
            return clock
                .sleep_until(due.min(self.end_of_try(last, is_last_try)))
                .await;
        }
        let due = first_try(last, self.ttl, self.grace_period);
        tokio::select! {
            () = clock.sleep_until(due.min(last.valid_until)) => {}
            // Somebody has changed the lock's record. An early renewal restores it, or shows that the lock is lost.
            () = async {
                self.locks.changed(&self.stream, &self.id, true).await;
                // A webhook that changes each of our writes would otherwise keep us renewing without a pause.
                clock.sleep_until(last.sent + retry_after(self.ttl, 1)).await;
            } => {}
        }
    }

    /// Returns `None` if the `last` grant ends before there is an answer.
    async fn renew(&self, last: &Grant, is_last_try: bool) -> Option<Result<Grant, LockError>> {
        let began = Instant::now();
        let answer = tokio::select! {
            biased;
            () = self.locks.clock().sleep_until(self.end_of_try(last, is_last_try)) => {
                if self.locks.clock().now() >= last.valid_until {
                    return None;
                }
                // A request that was sent during an outage may never get a reply.
                Err(LockError::Unknown(format!("the lock service did not answer within {:.1?}", began.elapsed())))
            }
            answer = self.locks.lock_request(self.request(Operation::Renew)) => granted(answer),
        };
        self.report_request(Operation::Renew, began, answer.as_ref().err());
        Some(answer)
    }

    /// Releases the lock. Tries again until the lock would have expired anyway.
    async fn release(&self) {
        let _under_way = self.releases.token();
        let clock = self.locks.clock();
        let expired = clock.now() + self.ttl.as_duration();
        for failures in 1.. {
            let began = Instant::now();
            let answer = tokio::select! {
                biased;
                answer = self.locks.lock_request(self.request(Operation::Release)) => answer,
                () = clock.sleep_until(expired) => return,
            };
            self.report_request(Operation::Release, began, answer.as_ref().err());
            match answer {
                Err(error) if !error.is_definite() && clock.now() < expired => {
                    let stream = self.stream.clone();
                    emit(move || {
                        tracing::debug!(target: ELECTION, %stream, %error, "could not release the lock, trying again");
                    });
                    sleep(self.pause(failures)).await;
                }
                _ => return,
            }
        }
    }

    async fn report_lost(&self, state: &watch::Sender<LeadershipState>) {
        let lost = state.borrow().why_lost(&self.stream);
        self.listener.notify(|| ElectionEvent::Lost(lost.clone()));
        let (stream, instance) = (self.stream.clone(), self.id.clone());
        emit(move || tracing::warn!(target: ELECTION, %stream, %instance, "{lost}"));
        // From this moment on, a contender whose clock runs too fast may take the lock.
        let late = self.locks.clock().now() + self.ttl.as_duration() / 21;
        tokio::select! {
            () = state.closed() => {}
            () = self.locks.clock().sleep_until(late) => {
                let stream = self.stream.clone();
                emit(move || tracing::error!(
                    target: ELECTION, %stream,
                    "this process no longer leads {stream}, but its work may still run: a clone of the Leadership has not been dropped yet"
                ));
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
