//! Pauses and resumes a stream. A pause is a holder of the lock that does no work.

use std::time::SystemTime;

use tokio::{
    select,
    time::{sleep, timeout},
};

use super::{CLEAN_UP, Command, POLL_INTERVAL, persist, refusal};
use crate::lock::{Holder, InstanceId, LockError, LockRequest, LockState, NOTE_LIFE, Operation, Ttl, send};

const UNCERTAIN: &str = "may be paused or not. `leasewarden status` shows which";

impl Command {
    /// Succeeds when nobody can lead any more. Gives up when `stop` completes, and then leaves no new pause behind.
    pub(crate) async fn pause(
        mut self,
        reason: &str,
        length: Ttl,
        stop: impl Future<Output = ()>,
    ) -> Result<(), LockError> {
        let holder = Holder::pause_id(reason, &self.note.name)?;
        let before = self.holder().await?;
        self.has_met_pause = before.is_some_and(|before| Holder::of(&before.holder).is_pause());
        let paused = self.hold_until(&holder, length, stop).await;
        if !matches!(paused, Some(Ok(()))) && !self.has_met_pause {
            // Release the pause, because a request without a reply may have acquired the lock.
            let released = timeout(CLEAN_UP, self.locks.release(&self.stream, &holder)).await;
            if paused.is_none() && !matches!(released, Ok(Ok(()))) {
                return Err(self.gave_up(UNCERTAIN));
            }
        }
        paused.unwrap_or_else(|| Err(self.not_paused()))
    }

    /// Acquires the lock for `holder`. Returns `None` if `stop` completes first. The last request may still be applied then.
    pub(crate) async fn hold_until(
        &mut self,
        holder: &InstanceId,
        length: Ttl,
        stop: impl Future<Output = ()>,
    ) -> Option<Result<(), LockError>> {
        let paused = select! {
            biased;
            paused = self.hold(holder, length) => Some(paused),
            () = stop => None,
        };
        self.withdraw().await;
        paused
    }

    /// The error to report when [`hold_until`](Self::hold_until) has not acquired the lock in time.
    pub(crate) fn not_paused(&self) -> LockError {
        self.gave_up(if self.has_met_pause {
            UNCERTAIN
        } else {
            "is not paused"
        })
    }

    async fn hold(&mut self, holder: &InstanceId, length: Ttl) -> Result<(), LockError> {
        let stream = self.stream.clone();
        let mut request = LockRequest::new(Operation::Acquire, &stream, holder, length);
        loop {
            let other = match send(&*self.locks, request.clone()).await {
                Ok(_) => return Ok(()),
                Err(error) if error.is_definite() => self.locks.lock_state(&stream).await,
                Err(error) => Err(error),
            };
            let Some(other) = self.tolerate(other)?.flatten() else {
                sleep(POLL_INTERVAL).await;
                continue;
            };
            if self.may_replace(&other, holder, length).await? && other.token != request.replaces {
                request.replaces = other.token;
                continue;
            }
            // Ask the holder to stop. If the holder is another pause, the claim makes the standbys let us go first when that pause ends.
            self.claim(&other, Some(self.note.id.clone())).await?;
            let retry_delay = if Holder::of(&other.holder).is_pause() {
                NOTE_LIFE / 4
            } else {
                POLL_INTERVAL * 4
            };
            let _ = timeout(retry_delay, self.locks.changed(&stream, holder, false)).await;
        }
    }

    /// Whether to take the lock from `other` at once, and not wait for its release.
    async fn may_replace(
        &mut self,
        other: &LockState,
        holder: &InstanceId,
        length: Ttl,
    ) -> Result<bool, LockError> {
        let (own, paused) = (Holder::of(holder.as_str()), Holder::of(&other.holder));
        let Holder::Pause(reason) = paused else {
            return self.is_minimum_hold(other).await;
        };
        self.has_met_pause = true;
        // The operator replaces only its own pauses. It waits for a person's pause, so that it never ends one.
        if own.is_declared_pause() {
            return Ok(paused.is_declared_pause());
        }
        let advice = if paused.is_declared_pause() {
            "It stays paused until somebody removes spec.paused from its ChangeStreamLeader"
        } else if reason_of(own) != reason_of(paused) {
            // Refuse a different reason. Otherwise a script could rely on a pause that another script is about to resume.
            "To extend that pause, give the same reason"
        } else if !lasts_as_long(length, other, self.locks.clock().wall()) {
            "That pause lasts longer than yours, and only its user can shorten it"
        } else {
            return Ok(true);
        };
        Err(refusal(format!("{} is paused: {reason}. {advice}", self.stream)))
    }

    /// Ends a pause, but never a leadership. Returns the pause's reason and user, if any. The operator's pause needs `force`.
    pub(crate) async fn resume(self, force: bool) -> Result<Option<String>, LockError> {
        let state = self.holder().await?;
        let Some(pause) = state.filter(|state| Holder::of(&state.holder).is_pause()) else {
            return Ok(None);
        };
        if Holder::of(&pause.holder).is_declared_pause() && !force {
            return Err(refusal(format!(
                "{} is {}, so the operator would pause it again. Remove spec.paused from its ChangeStreamLeader. If no operator ends the \
                 pause, run `leasewarden resume --force`",
                self.stream, pause.holder
            )));
        }
        let holder = InstanceId::new(pause.holder)?;
        persist(|| self.locks.release(&self.stream, &holder)).await?;
        Ok(Holder::of(holder.as_str()).pause().map(str::to_owned))
    }
}

fn reason_of(pause: Holder<'_>) -> Option<&str> {
    Some(pause.reason_and_user()?.0)
}

fn lasts_as_long(length: Ttl, pause: &LockState, now: SystemTime) -> bool {
    let left = pause
        .expires_at
        .map(|end| end.duration_since(now).unwrap_or_default());
    length == Ttl::MAX || left.is_some_and(|left| length.as_duration() >= left)
}
