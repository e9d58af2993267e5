//! A stream such as `80807133.example.com` has one Lease with an exact name, and another without. For a replica, the Lease that it does
//! not use is the twin. It reads the twin before each acquisition, and stands by while that is held.
//!
//! This catches a forgotten option. It is no lock: two replicas may both read before either writes, and earlier releases do not look.

use std::{sync::Mutex, time::Duration};

use super::{
    admission::wait_out,
    known::{InstanceState, Known, Step},
    name::{EXACT_NAME, Naming},
    service::{LeaseLockService, POLL},
};
use crate::{
    lock::{FencingToken, InstanceId, LockError, Moment, Operation, StreamName, pause_reason},
    support::{last_logged::LastLogged, log::emit, mutex::lock, telemetry::LEASE},
};

/// The twin counts as held for this long after it was last seen so. If it has standbys of its own, one of them takes over meanwhile.
const HEAD_START: Duration = Duration::from_secs(3);

pub(super) struct Twin {
    lease: String,
    seen: Mutex<Seen>,
}

struct Seen {
    known: Known,
    /// The answer to acquisitions, and until when it stands.
    refusal: Option<(LockError, Moment)>,
    next_look: Moment,
    /// The holder that the log has named.
    warned: LastLogged<String>,
}

impl Twin {
    pub(super) fn new(lease: String, stream: &StreamName) -> Self {
        let seen = Mutex::new(Seen {
            known: Known::new(stream.clone()),
            refusal: None,
            next_look: Moment::ORIGIN,
            warned: LastLogged::default(),
        });
        Self { lease, seen }
    }

    /// Before this, a standby need not ask again. No watch tells it when the twin is free.
    pub(super) fn next_look(&self) -> Moment {
        lock(&self.seen).next_look
    }

    pub(super) fn is_forgettable(&self, now: Moment) -> bool {
        let seen = lock(&self.seen);
        seen.known.is_forgettable(now) && seen.refusal.as_ref().is_none_or(|(_, until)| now >= *until)
    }

    /// Warns once for each holder.
    fn warn(&self, seen: &mut Seen, holder: &str, problem: &'static str) {
        if seen.warned.is_due(holder.to_owned(), Duration::MAX) {
            let (stream, lease, holder) =
                (seen.known.stream().clone(), self.lease.clone(), holder.to_owned());
            emit(
                move || tracing::warn!(target: LEASE, %stream, lease, holder, "the Lease {lease} is held {problem} {EXACT_NAME}"),
            );
        }
    }
}

impl LeaseLockService {
    /// Returns the twin's last fencing token, or [`LockError::Held`] if `id` must not acquire the lock now.
    pub(super) async fn check_twin(
        &self,
        twin: &Twin,
        id: &InstanceId,
        limit: Duration,
    ) -> Result<Option<FencingToken>, LockError> {
        let (version, deadline) = (lock(&twin.seen).known.version(), self.clock.now() + limit);
        wait_out(self.api.pauses.end(&twin.lease), limit).await?;
        let reply = match self.api.get(&twin.lease, deadline.since(self.clock.now())).await {
            // A Role may list only the Lease that its programs use.
            Err(LockError::ActionRequired(_)) => None,
            reply => reply?,
        };
        let (now, wall) = (self.clock.now(), self.clock.wall());
        let seen = &mut *lock(&twin.seen);
        match reply {
            // Leasewarden has never used it, so its name may be a coincidence. That must not stop a stream that has always worked.
            Some(lease) if self.naming == Naming::Derived && lease.metadata.annotations.stream.is_none() => {
                let is_valid = lease.expires_at() > Some(lease.date.unwrap_or(wall));
                if let Some(holder) = lease.holder_who_may_act().filter(|_| is_valid) {
                    let problem = "by another tool, and this process leads beside it on another Lease. To share the lock, use";
                    twin.warn(seen, holder, problem);
                }
                return Ok(None);
            }
            Some(lease) => {
                seen.known.notice_restore(now, &lease, version);
                seen.known.learn(now, wall, *lease)?;
            }
            None => _ = seen.known.learn_missing(now, version),
        }
        let contender = InstanceState::new(id.clone(), String::new());
        // Two pauses do no harm.
        let conflicts = |holder: &str| pause_reason(holder).and(pause_reason(id.as_str())).is_none();
        match seen.known.decide(now, wall, &contender, Operation::Acquire, true) {
            Step::Done(Err(ref error @ LockError::Held { ref holder, .. })) if conflicts(holder) => {
                let problem = "for the same stream, so this process stands by. All replicas must agree on";
                twin.warn(seen, holder, problem);
                seen.refusal = Some((error.clone(), now + HEAD_START));
            }
            // It locks another stream, or its token is unusable.
            Step::Done(Err(LockError::ActionRequired(_))) => return Ok(None),
            _ => {}
        }
        if let Some((error, _)) = seen.refusal.as_ref().filter(|(_, until)| now < *until) {
            seen.next_look = now + POLL;
            return Err(error.clone());
        }
        let lease = seen.known.lease.as_ref();
        Ok(lease.and_then(|lease| lease.token().ok().flatten()))
    }
}
