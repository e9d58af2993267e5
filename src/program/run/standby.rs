//! Waits for the lock, and decides what the exit code is if the command does not get to run.

use std::{sync::Arc, time::Duration};

use tokio::{
    select,
    sync::watch,
    time::{sleep, timeout},
};
use tokio_util::sync::CancellationToken;

use super::{exit::UNREACHABLE, signals::Signals};
use crate::{
    LeaderElector, Leadership, LockError, LockService, StreamName,
    election::{ElectionEvent, Ending},
    lock::Operation,
    program::{print::note, targets, text::printable},
    support::{
        backoff::backoff,
        log::{emit, flush},
    },
};

/// On the way out, wait no longer than this for a reply of the store.
pub(super) const EXIT_TIMEOUT: Duration = Duration::from_secs(2);

/// The time for each request that decides the exit code, however short `--wait` is.
const ANSWER_TIMEOUT: Duration = Duration::from_secs(5);

/// Why the lock could not be acquired so far.
#[derive(Clone, Default)]
pub(super) struct LastError(watch::Sender<Option<LockError>>);

impl LastError {
    pub(super) fn record(&self, event: &ElectionEvent) {
        if let ElectionEvent::Request {
            operation: Operation::Acquire,
            error: Some(error),
            ..
        } = event
        {
            self.0
                .send_modify(|last| *last = Some(error.clone().after(last.take())));
        }
    }
}

pub(super) struct Standby {
    /// Its events must reach `last_error`.
    pub(super) elector: LeaderElector,
    pub(super) last_error: LastError,
    pub(super) locks: Arc<dyn LockService>,
    pub(super) stream: StreamName,
    pub(super) wait: Option<Duration>,
    /// Whether to keep trying while the store refuses access.
    pub(super) retries_refusals: bool,
    pub(super) conflict_exit_code: u8,
}

impl Standby {
    /// Waits until this process leads. If it gives up, it says why, and returns the exit code.
    pub(super) async fn lead(&self, signals: &mut Signals) -> Result<Leadership, u8> {
        self.last_error.0.send_replace(None);
        let stop = CancellationToken::new();
        let mut signal = None;
        let answer = select! {
            answer = self.compete(&stop) => answer,
            () = async {
                select! {
                    received = signals.next_end() => signal = Some(received),
                    () = self.time_is_up() => {}
                }
                stop.cancel();
                sleep(EXIT_TIMEOUT).await;
            } => None,
        };
        if let Some(signal) = signal {
            if let Some(Ok(leadership)) = answer {
                leadership.end(Ending::Stopped);
                let _ = timeout(EXIT_TIMEOUT, leadership.release()).await;
            }
            return Err(signal.exit_code());
        }
        let answer = match answer {
            Some(answer) => answer,
            None => self.last_answer().await,
        };
        let error = match answer {
            Ok(leadership) => return Ok(leadership),
            Err(error) => error,
        };
        let stream = self.stream.clone();
        if let LockError::Held { holder, .. } = error {
            // This is no failure, so it goes to the log, which can be switched off. cron sends mail for any output.
            emit(
                move || tracing::info!(target: targets::RUN_STANDBY, %stream, "did not run the command: {stream} is held by {}", printable(&holder)),
            );
            return Err(self.conflict_exit_code);
        }
        flush().await;
        note(format!("cannot lead {stream}: {error}"));
        Err(UNREACHABLE)
    }

    /// Returns `None` after `stop`.
    async fn compete(&self, stop: &CancellationToken) -> Option<Result<Leadership, LockError>> {
        let mut failures = 0;
        loop {
            let error = match self.elector.lead_unless(&self.stream, stop.cancelled()).await? {
                Err(error) if self.retries_refusals => error,
                answer => return Some(answer),
            };
            let stream = self.stream.clone();
            emit(
                move || tracing::error!(target: targets::RUN_STANDBY, %stream, %error, "still cannot lead {stream}, trying again"),
            );
            failures += 1;
            let pause = backoff(Duration::from_millis(500), Duration::from_secs(5), failures);
            stop.run_until_cancelled(sleep(pause)).await?;
        }
    }

    async fn time_is_up(&self) {
        let mut errors = self.last_error.0.subscribe();
        // A closed connection is no answer. The next try may show its cause, such as an expired token.
        let is_answer = |error: &Option<_>| !matches!(error, None | Some(LockError::Unknown(_)));
        let first_answer = async {
            let _ = timeout(ANSWER_TIMEOUT, errors.wait_for(is_answer)).await;
        };
        tokio::join!(first_answer, sleep(self.wait.unwrap_or(Duration::MAX)));
    }

    /// The answer when the time is up. It is `Held` only if a try says so. A record alone does not show that: it may have expired, or
    /// come from a write of ours whose reply was lost.
    async fn last_answer(&self) -> Result<Leadership, LockError> {
        let last_error = || self.last_error.0.borrow().clone();
        let failure = |_| {
            let no_reply = || LockError::Unknown("the API server or other store does not respond".to_owned());
            last_error()
                .filter(|error| !error.is_definite())
                .unwrap_or_else(no_reply)
        };
        // A standby on Leases sends nothing, so it may not have noticed an outage.
        let state = timeout(ANSWER_TIMEOUT, self.locks.lock_state(&self.stream))
            .await
            .map_err(failure)?
            .map_err(|error| error.after(last_error()))?;
        let try_now = async || {
            timeout(ANSWER_TIMEOUT, self.elector.try_lead(&self.stream))
                .await
                .map_err(failure)?
        };
        match last_error() {
            Some(error) if matches!((&error, &state), (LockError::Held { holder, .. }, Some(now)) if now.holder == *holder) => Err(error),
            // That answer is out of date, or the record only seems expired, because the holder's clock is late.
            Some(error) if error.is_definite() => try_now().await,
            // It has left the lock to the next in line, and so has not tried yet.
            None if state.is_some() => try_now().await,
            Some(error) => Err(error),
            None => Err(LockError::Unknown(
                "this instance could not acquire the lock in time. On Kubernetes, `leasewarden doctor` looks for the reason".to_owned(),
            )),
        }
    }
}
