//! A stream such as `80807133.example.com` has two possible Leases: one with `--exact-name`, and one without. The *twin* is the Lease that
//! this replica does not use. The replica reads the twin before each acquisition, and stands by while the twin is held, also by another library.
//!
//! This catches a forgotten option, but does not guarantee mutual exclusion: two replicas may both read before either writes.

use std::{sync::Mutex, time::Duration};

use super::{
    name::{EXACT_NAME, Naming},
    protocol::{
        instance::InstanceState,
        known::{Known, Step},
    },
    service::{LeaseLockService, POLL},
    throttle::admission::wait_for_retry_after,
};
use crate::{
    lock::{FencingToken, Holder, InstanceId, LockError, Moment, Operation, StreamName},
    support::{last_logged::LastLogged, log::log, mutex::lock, telemetry::LEASE},
};

/// How long the twin still counts as held after it was last seen held, so that its own standbys can take over first.
const HEAD_START: Duration = Duration::from_secs(3);

pub(super) struct Twin {
    lease: String,
    seen: Mutex<Seen>,
}

struct Seen {
    known: Known,
    /// The error that acquisitions get because the twin is held, and until when they get it.
    refusal: Option<(LockError, Moment)>,
    next_poll: Moment,
    /// The holder that the log has named.
    warned: LastLogged<String>,
}

impl Twin {
    pub(super) fn new(lease: String, stream: &StreamName) -> Self {
        let seen = Mutex::new(Seen {
            known: Known::new(stream.clone()),
            refusal: None,
            next_poll: Moment::ORIGIN,
            warned: LastLogged::default(),
        });
        Self { lease, seen }
    }

    /// When a standby should read the twin again. It must poll, because watch events do not update the twin.
    pub(super) fn next_poll(&self) -> Moment {
        lock(&self.seen).next_poll
    }

    pub(super) fn is_forgettable(&self, now: Moment) -> bool {
        let seen = lock(&self.seen);
        seen.known.is_forgettable(now) && seen.refusal.as_ref().is_none_or(|(_, until)| now >= *until)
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
        let version = lock(&twin.seen).known.version();
        let deadline = self.clock.now() + limit;
        let stream = lock(&twin.seen).known.stream().clone();
        wait_for_retry_after(&stream, self.api.retry_after.end(&twin.lease), limit).await?;
        // A Role may list only the Lease that its programs use.
        let left = deadline.since(self.clock.now());
        let reply = self.api.get_if_permitted(&twin.lease, left).await?;
        let (now, wall) = (self.clock.now(), self.clock.wall());
        let seen = &mut *lock(&twin.seen);
        match reply {
            Some(lease) => {
                seen.known.notice_restore(now, &lease, version);
                seen.known.learn(now, wall, *lease)?;
            }
            None => _ = seen.known.learn_missing(now, version),
        }
        let twin_lease = seen.known.lease.as_ref();
        let contender = InstanceState::new(id.clone(), String::new());
        // A stream may be paused on both Leases at once, because a pause does no work.
        let conflicts = |holder: &str| !Holder::of(holder).is_pause() || !Holder::of(id.as_str()).is_pause();
        match seen.known.decide(now, wall, &contender, Operation::Acquire, true) {
            Step::Done(Err(ref error @ LockError::Held { ref holder, .. })) if conflicts(holder) => {
                let is_foreign = twin_lease.is_some_and(|lease| lease.term().is_none());
                let problem = if is_foreign && self.naming == Naming::Derived {
                    "by another tool, so this process stands by. If that tool does other work, rename the stream. To share the lock, use"
                } else {
                    "for the same stream, so this process stands by. All replicas must agree on"
                };
                // Warn once for each holder.
                if seen.warned.is_due(holder.clone(), Duration::MAX) {
                    log!(warn, target: LEASE, %stream, lease = twin.lease.clone(), holder = holder.clone(), "the Lease {lease} is held {problem} {EXACT_NAME}");
                }
                seen.refusal = Some((error.clone(), now + HEAD_START));
            }
            // Ignore a twin that locks another stream, or whose token is unusable.
            Step::Done(Err(LockError::ActionRequired(_))) => return Ok(None),
            _ => {}
        }
        if let Some((error, until)) = &seen.refusal
            && now < *until
        {
            seen.next_poll = now + POLL;
            return Err(error.clone());
        }
        Ok(twin_lease.and_then(|lease| lease.token().ok().flatten()))
    }
}
