//! Decides who may hold a lock. [`Grant::new`] decides for how long.
//!
//! [`Known`] remembers one Lease as this process has seen it. [`InstanceState`] remembers the grant of one instance id.
//! [`Known::decide`] says what to do next, and it is the only place that does. Nothing here does I/O or reads a clock, so
//! the model in `model` runs the same code through every schedule. The caller passes two times: `now`, which decides, and `wall`, the
//! wall clock. `wall` is written into Leases for people, and is one part of the proof that a lock has expired.
//!
//! Three rules prevent two leaders:
//! * Every write is a compare-and-set on the version of the Lease that the decision was made on.
//! * A holder counts its TTL from the moment *before* it sent its last confirmed write, and stops at 19/21 of it
//!   ([`Grant::new`]).
//! * A contender takes the lock only after it has seen the Lease unchanged for the whole TTL, or if the clocks of the API server and
//!   the nodes prove that the lock has expired ([`evidence`](super::evidence)). The end of a minimum hold needs less proof, because no
//!   work runs. Once an instance has begun a release, the others in its process wait at most until its grant ends.

use std::time::{Duration, SystemTime};

use super::{
    evidence,
    instance::InstanceState,
    wire::Lease,
    write::{self, Write},
};
use crate::lock::{
    FencingToken, Grant, InstanceId, LockError, LockState, Moment, NotHeld, Operation, StreamName, Ttl,
};

/// The next step of a call.
#[derive(Debug)]
pub(crate) enum Step {
    Read,
    Create,
    Write(Box<Write>),
    /// The call is done, with this answer. A release has no grant.
    Done(Result<Option<Grant>, LockError>),
}

/// The holder of a deleted Lease. It may not know about the deletion, and may act until its TTL has passed.
#[derive(Debug, Clone)]
struct DeletedHolder {
    id: String,
    until: Moment,
}

/// Everything that this process has seen of one Lease.
#[derive(Debug, Clone)]
pub(crate) struct Known {
    stream: StreamName,
    /// The Lease as it was seen last.
    pub(crate) lease: Option<Lease>,
    /// When this process first saw this holder and `renewTime`. If the watch delivers late, that only delays a takeover.
    since: Moment,
    /// The TTL that the holder wrote, even if somebody has removed it since. The holder still relies on it.
    holder_ttl: Option<Duration>,
    /// When the lock expires, if this process sees no other holder or `renewTime` until then.
    observed_expiry: Moment,
    /// When the clocks of the API server and the nodes prove that the lock has expired. This can be earlier than `observed_expiry`.
    proven_expiry: Moment,
    /// When this process last learned a version, or that there is no Lease.
    learned: Option<Moment>,
    /// Whether wall clocks may prove the expiry. False if this process saw the last renewal happen, and so can time the TTL itself.
    trusts_clocks: bool,
    /// Set if `lease` may be out of date. A call must then read the Lease before it decides.
    stale: bool,
    /// The highest resourceVersion seen. Older versions of the Lease are ignored.
    version: u64,
    deleted: Vec<DeletedHolder>,
    /// The holder, token and end of the last grant that this process has begun to release. See [`releasing`](Self::releasing).
    released: Option<(InstanceId, FencingToken, Moment)>,
}

impl Known {
    pub(crate) fn new(stream: StreamName) -> Self {
        Self {
            stream,
            lease: None,
            since: Moment::ORIGIN,
            holder_ttl: None,
            observed_expiry: Moment::ORIGIN,
            proven_expiry: Moment::NEVER,
            learned: None,
            trusts_clocks: true,
            stale: true,
            version: 0,
            deleted: Vec::new(),
            released: None,
        }
    }

    pub(crate) fn stream(&self) -> &StreamName {
        &self.stream
    }

    pub(crate) fn version(&self) -> u64 {
        self.version
    }

    /// Whether the watch reports this Lease. The watch selects by our label `component`, which a Lease that another tool created
    /// may lack.
    pub(crate) fn is_watched(&self) -> bool {
        self.lease.as_ref().is_none_or(Lease::is_labelled)
    }

    /// Learns a version of the Lease, from a reply or the watch. Returns whether it is new.
    ///
    /// # Errors
    /// If the Lease cannot be used as a lock.
    pub(crate) fn learn(
        &mut self,
        now: Moment,
        wall: SystemTime,
        mut lease: Lease,
    ) -> Result<bool, LockError> {
        lease.check()?;
        let version = lease.version();
        if version < self.version {
            return Ok(false);
        }
        let date = lease.date.take();
        match self.lease.take() {
            // The same version again, or an edit such as a new label. Do not restart the wait, or a dead holder's lock would stay alive.
            Some(before) if is_same_write(&before, &lease) => {
                let ttl_before = self.contender_ttl(&before);
                self.holder_ttl = self.holder_ttl.max(lease.holder_ttl());
                let ttl = self.contender_ttl(&lease);
                if ttl != ttl_before {
                    // The holder may have renewed with the old TTL, so a shorter one counts only from now.
                    let shortened = self.observed_expiry.min(now + ttl);
                    self.observed_expiry = (self.since + ttl).max(shortened);
                    self.proven_expiry = Moment::NEVER;
                }
            }
            before => {
                if let Some(deleted) = before.as_ref().filter(|before| !is_same_object(before, &lease)) {
                    self.remember_deleted_holder(now, deleted);
                }
                self.since = now;
                self.holder_ttl = lease.holder_ttl();
                self.observed_expiry = now + self.contender_ttl(&lease);
                self.proven_expiry = Moment::NEVER;
                // If the previous version was seen recently, this renewal is recent too, and the monotonic clock can time its expiry. Wall
                // clocks would only add risk: after a clock correction, the write may seem older than it is.
                let recent = self.contender_ttl(&lease) + evidence::ALLOWANCE;
                self.trusts_clocks = self.learned.is_none_or(|at| now.since(at) >= recent);
            }
        }
        if let Some(date) = date
            && let Some(hold) = lease.minimum_hold()
        {
            // Prove the end of a minimum hold without an allowance for clock skew, which would make a new process skip the job's next run.
            // No work runs during the hold, so skew cannot cause a second leader.
            let proven = evidence::at_age(&lease, hold, date, now, wall);
            self.proven_expiry = proven.unwrap_or(Moment::NEVER);
        } else if let Some(date) = date
            && self.trusts_clocks
        {
            let proven = evidence::expiry(&lease, self.contender_ttl(&lease), date, now, wall);
            self.proven_expiry = proven.unwrap_or(Moment::NEVER);
        }
        self.learned = Some(now);
        let is_new = version > self.version;
        self.version = version;
        self.lease = Some(lease);
        self.stale = false;
        Ok(is_new)
    }

    /// Learns that there is no Lease. `known_before` is the [`version`](Self::version) when the request was sent. If a newer version
    /// was seen since, the reply is out of date, and this returns false.
    pub(crate) fn learn_missing(&mut self, now: Moment, known_before: u64) -> bool {
        if self.version != known_before {
            return false;
        }
        if let Some(deleted) = self.lease.take() {
            self.remember_deleted_holder(now, &deleted);
        }
        *self = Self {
            learned: Some(now),
            stale: false,
            version: self.version,
            deleted: std::mem::take(&mut self.deleted),
            ..Self::new(self.stream.clone())
        };
        true
    }

    /// Checks whether `reply` is older than `known_before`, the [`version`](Self::version) when the request was sent. That happens only
    /// after somebody restored etcd from a backup. Then the Lease seen before counts as deleted, and versions start again.
    pub(crate) fn notice_restore(&mut self, now: Moment, reply: &Lease, known_before: u64) {
        if (1..known_before).contains(&reply.version()) && self.learn_missing(now, known_before) {
            self.version = 0;
        }
    }

    /// Learns that the Lease may have changed: it has vanished from the watch, or a write got a conflict.
    pub(crate) fn mark_stale(&mut self) {
        self.stale = true;
    }

    /// Remembers the holder of a deleted Lease. It may not know about the deletion, and may act until its TTL has passed.
    fn remember_deleted_holder(&mut self, now: Moment, lease: &Lease) {
        self.deleted.retain(|deleted| now < deleted.until);
        let Some(holder) = lease.holder_who_may_act() else {
            return;
        };
        // Remember the holder even if the lock seems expired, because this process may have missed a renewal. Trust a long TTL only if it
        // comes from `ttl-ms`, so that deleting the Lease ends a huge duration that another tool wrote.
        let fallback_ttl = self.contender_ttl(lease).min(Ttl::DEFAULT.as_duration());
        let until = now + self.holder_ttl.unwrap_or(fallback_ttl);
        let id = holder.to_owned();
        self.deleted.push(DeletedHolder { id, until });
    }

    /// The holder of a deleted Lease that `id` has to wait for.
    fn deleted_holder(&self, id: &InstanceId) -> Option<&DeletedHolder> {
        let others = self.deleted.iter().filter(|deleted| deleted.id != id.as_str());
        others.max_by_key(|deleted| deleted.until)
    }

    /// Learns that `own` begins a release, and so has stopped acting. For this process, that lock then expires with the grant, even if the
    /// server applies a delayed renewal. Until then, contenders wait for the release, because it has the work's outcome.
    pub(crate) fn releasing(&mut self, own: &InstanceState) {
        if let Some(grant) = &own.grant
            && let Some(token) = grant.token
        {
            self.released = Some((own.id.clone(), token, grant.valid_until));
        }
    }

    /// Learns that `id` has stopped acting, so that nobody waits for it as the holder of a deleted Lease.
    pub(crate) fn stopped(&mut self, id: &InstanceId) {
        self.deleted.retain(|deleted| deleted.id != id.as_str());
    }

    /// Whether this state can be evicted without delaying a takeover. If the lock expired long ago, the timestamps in the next reply
    /// usually prove the expiry again.
    pub(crate) fn is_forgettable(&self, now: Moment) -> bool {
        let held = self.lease.as_ref().is_some_and(|lease| {
            // Add a second, because the server's time is rounded down to whole seconds.
            let until_proven = evidence::ALLOWANCE + Duration::from_secs(1);
            let keep = self.contender_ttl(lease).max(until_proven);
            lease.holder_who_may_act().is_some() && now < self.expires() + keep
        });
        !held && self.deleted.iter().all(|deleted| now >= deleted.until)
    }

    /// The holder, and when this process first saw its last renewal.
    pub(crate) fn held_since(&self) -> Option<(&str, Moment)> {
        Some((self.lease.as_ref()?.holder_who_may_act()?, self.since))
    }

    /// Decides the next step of a call. `is_fresh` is true if this call's last reply showed the Lease, or that there is none. It is false
    /// before the first reply, and after a conflict.
    pub(crate) fn decide(
        &self,
        now: Moment,
        wall: SystemTime,
        own: &InstanceState,
        operation: Operation,
        is_fresh: bool,
    ) -> Step {
        // Skip the read after a fresh reply, even if the Lease was marked stale since. If it has changed, a write gets a conflict.
        if self.stale && !is_fresh {
            return Step::Read;
        }
        let Some(lease) = &self.lease else {
            return match operation {
                Operation::Renew => Step::Done(Err(LockError::NotHeld(NotHeld::Deleted))),
                Operation::Release => Step::Done(Ok(None)),
                Operation::Acquire => match self.held_by_deleted(now, wall, &own.id) {
                    Some(error) => Step::Done(Err(error)),
                    None => Step::Create,
                },
            };
        };
        let other = lease.metadata.annotations.stream.as_deref();
        if let Some(other) = other.filter(|name| *name != self.stream.as_str()) {
            return Step::Done(Err(lease.unusable(&format!(
                "it already locks stream {other:?}. Rename one of the two streams, or use a name prefix"
            ))));
        }
        let unconfirmed = own.unconfirmed.as_ref();
        if operation != Operation::Release
            && let Some(write) = unconfirmed.filter(|write| write.ttl == own.ttl && now < write.confirm_by)
            && let Some(grant) = &write.grant
        {
            // A write is confirmed when the Lease shows it. It does not matter whether the reply, a read or the watch brought the
            // Lease.
            if is_same_write(&write.body, lease) {
                return Step::Done(Ok(Some(grant.clone())));
            }
            // Retry an unanswered write unchanged, so that the server applies at most one attempt. Its grant counts from the first attempt,
            // so an old acquisition is replaced by a new write for the same resourceVersion.
            let is_old = operation == Operation::Acquire && now.since(grant.sent) > own.ttl.as_duration() / 5;
            if write.body.version() == self.version && !is_old {
                return Step::Write(write.clone());
            }
        }

        let holder = lease.holder_who_may_act();
        let mine = holder == Some(own.id.as_str());
        let expired = now >= self.expires();
        let may_replace_holder = own.replaces.is_some() && own.replaces == lease.shown_token();
        // A grant that has ended never becomes valid again. The next one has a new token.
        let valid = |grant: &&Grant| mine && own.has_written(lease) && now < grant.valid_until;
        match (operation, own.grant.as_ref().filter(valid)) {
            (Operation::Acquire | Operation::Renew, Some(grant)) => {
                Step::Write(Box::new(write::renewal(lease, now, wall, own, grant)))
            }
            (Operation::Acquire, None) if mine || expired || holder.is_none() || may_replace_holder => {
                self.acquire(lease, now, wall, own)
            }
            // This process has no grant: another process acquired the lock under the same id, or a release got no reply. Acquire it again,
            // with a new token.
            (Operation::Renew, None) if mine && !expired && own.grant.is_none() => {
                self.acquire(lease, now, wall, own)
            }
            // An earlier write without a reply may still be applied. So write the release even if the Lease is free. After
            // that, the earlier write fails.
            (Operation::Release, _)
                if mine || unconfirmed.is_some_and(|write| write.body.version() == self.version) =>
            {
                Step::Write(Box::new(write::release(lease, wall, own)))
            }
            // There is nothing to write. Read the Lease before saying so, because the watch may be late.
            _ if !is_fresh => Step::Read,
            (Operation::Release, _) => Step::Done(Ok(None)),
            _ => Step::Done(Err(match holder {
                None => LockError::NotHeld(NotHeld::Released),
                Some(_) if mine && (expired || own.has_written(lease)) => {
                    LockError::NotHeld(NotHeld::Expired)
                }
                Some(holder) => LockError::Held {
                    holder: holder.to_owned(),
                    acquired_at: lease.acquire_time(),
                    expires_at: lease.expires_at(),
                },
            })),
        }
    }

    fn acquire(&self, lease: &Lease, now: Moment, wall: SystemTime, own: &InstanceState) -> Step {
        if let Some(error) = self.held_by_deleted(now, wall, &own.id) {
            return Step::Done(Err(error));
        }
        match write::acquisition(lease, &self.stream, now, wall, own) {
            Ok(write) => Step::Write(Box::new(write)),
            Err(error) => Step::Done(Err(error)),
        }
    }

    /// The error for `id` while the holder of a deleted Lease may still act.
    pub(crate) fn held_by_deleted(
        &self,
        now: Moment,
        wall: SystemTime,
        id: &InstanceId,
    ) -> Option<LockError> {
        let deleted = self.deleted_holder(id).filter(|deleted| now < deleted.until)?;
        Some(LockError::Held {
            holder: deleted.id.clone(),
            acquired_at: None,
            expires_at: wall.checked_add(deleted.until.since(now)),
        })
    }

    /// The earliest time at which another call by `id` could get a different answer. `held` says whether the last answer was a grant.
    /// `Moment::ORIGIN` means now, and `Moment::NEVER` means not before the Lease changes.
    pub(crate) fn recheck_at(&self, id: &InstanceId, held: bool) -> Moment {
        if self.stale {
            return Moment::ORIGIN;
        }
        let lease = self.lease.as_ref();
        if held {
            let unchanged = lease.is_some_and(|lease| lease.holder() == id.as_str() && !lease.is_shortened());
            return if unchanged { Moment::NEVER } else { Moment::ORIGIN };
        }
        let deleted = self
            .deleted_holder(id)
            .map_or(Moment::ORIGIN, |deleted| deleted.until);
        match lease.and_then(Lease::holder_who_may_act) {
            Some(holder) if holder != id.as_str() => self.expires().max(deleted),
            _ => deleted,
        }
    }

    /// The state of the lock, for display. `date` is the API server's time, if its reply had one.
    pub(crate) fn state(&self, now: Moment, wall: SystemTime, date: Option<SystemTime>) -> Option<LockState> {
        let lease = self.lease.as_ref()?;
        let expires_at = lease.expires_at();
        let past = expires_at.is_some_and(|at| at <= date.unwrap_or(wall));
        Some(LockState {
            holder: lease.holder_who_may_act()?.to_owned(),
            acquired_at: lease.acquire_time(),
            expires_at,
            token: lease.shown_token(),
            expired: past || now >= self.expires(),
        })
    }

    /// When a contender may take the lock.
    pub(crate) fn expires(&self) -> Moment {
        if let (Some((id, token, valid_until)), Some(lease)) = (&self.released, &self.lease)
            && lease.holder() == id.as_str()
            && lease.shown_token() == Some(*token)
        {
            return *valid_until;
        }
        self.observed_expiry.min(self.proven_expiry)
    }

    /// How long a contender must see `lease` unchanged.
    fn contender_ttl(&self, lease: &Lease) -> Duration {
        lease.contender_ttl().max(self.holder_ttl.unwrap_or_default())
    }
}

fn is_same_object(before: &Lease, now: &Lease) -> bool {
    before.metadata.uid == now.metadata.uid
}

/// Whether two versions of a Lease show the same write, which its holder and `renewTime` identify. A missing writer id is no difference,
/// because somebody may have removed our annotations since.
fn is_same_write(before: &Lease, now: &Lease) -> bool {
    is_same_object(before, now)
        && before.holder() == now.holder()
        && before.spec.renew_time == now.spec.renew_time
        && now.writer().is_none_or(|writer| before.writer() == Some(writer))
}

#[cfg(test)]
pub(crate) mod tests;
