//! Tracks the grant and the unconfirmed write of one instance id from call to call.
//!
//! [`Known::decide`](super::known::Known::decide) reads this state to choose the next step. The model runs this code too, so it does no
//! I/O and reads no clock.

use super::{
    wire::{Lease, MarkHash},
    write::Write,
};
use crate::lock::{FencingToken, Grant, InstanceId, LockError, Moment, Operation, Ttl, WorkReport};

/// The grant of one instance id of this process, and its last write.
#[derive(Debug, Clone)]
pub(crate) struct InstanceState {
    pub(crate) id: InstanceId,
    /// A random id that each write stores. It tells two processes apart if they use the same instance id.
    pub(crate) writer: String,
    /// Identifies the container in each write, if the instance has asked for crash takeover.
    pub(crate) container: Option<MarkHash>,
    /// The state of the work, which each write stores.
    pub(crate) report: Option<WorkReport>,
    /// See [`LockRequest::replaces`](crate::lock::LockRequest::replaces).
    pub(crate) replaces: Option<FencingToken>,
    /// The last fencing token of the stream's [other Lease](crate::lease::twin). The next acquisition must get a higher token.
    pub(crate) last_twin_token: Option<FencingToken>,
    /// The TTL of the last call.
    pub(crate) ttl: Ttl,
    pub(crate) grant: Option<Grant>,
    /// The last write, until it is confirmed.
    pub(crate) unconfirmed: Option<Box<Write>>,
}

impl InstanceState {
    pub(crate) fn new(id: InstanceId, writer: String) -> Self {
        Self {
            id,
            writer,
            container: None,
            report: None,
            replaces: None,
            last_twin_token: None,
            ttl: Ttl::DEFAULT,
            grant: None,
            unconfirmed: None,
        }
    }

    /// The end of the grant, if that is still valid.
    pub(crate) fn held_until(&self, now: Moment) -> Option<Moment> {
        let end = self.grant.as_ref()?.valid_until;
        (now < end).then_some(end)
    }

    /// Begins a call. A release has no TTL.
    pub(crate) fn begin(&mut self, operation: Operation, ttl: Option<Ttl>) {
        self.ttl = ttl.unwrap_or(self.ttl);
        if operation == Operation::Release {
            // The grant ends before the release is sent. When the reply arrives, the next leader may already be at work.
            self.forget_grant();
        }
    }

    /// Remembers a write that is about to be sent, and returns the Lease to send.
    pub(crate) fn sending(&mut self, write: Box<Write>) -> &Lease {
        // If the write has a shorter TTL, shorten the current grant now. The write may be applied even if no reply comes, and contenders
        // then wait only for the new TTL.
        if let (Some(grant), Some(new)) = (&mut self.grant, &write.grant) {
            grant.valid_until = grant.valid_until.min(new.valid_until);
        }
        &self.unconfirmed.insert(write).body
    }

    /// Ends a call with this answer.
    pub(crate) fn end(&mut self, answer: &Result<Option<Grant>, LockError>) {
        match answer {
            Ok(Some(grant)) => {
                self.grant = Some(grant.clone());
                self.unconfirmed = None;
            }
            Err(error) if error.is_definite() => self.forget_grant(),
            _ => {}
        }
    }

    /// Drops the grant, and the one that an unconfirmed write would bring, so that the next grant has a new token.
    pub(crate) fn forget_grant(&mut self) {
        self.grant = None;
        if let Some(write) = &mut self.unconfirmed {
            write.grant = None;
        }
    }

    /// Whether this state can be evicted, given the Lease's current `version`: no grant is left, and the server can no longer apply the
    /// unconfirmed write. A grant stops counting one TTL after its end, because a caller that has crashed never releases its lock.
    pub(crate) fn is_forgettable(&self, now: Moment, version: u64) -> bool {
        let has_ended = |grant: &Grant| now >= grant.valid_until + self.ttl.as_duration();
        let is_dead =
            |write: &Write| write.body.version() < version && write.grant.as_ref().is_none_or(has_ended);
        self.grant.as_ref().is_none_or(has_ended) && self.unconfirmed.as_deref().is_none_or(is_dead)
    }

    /// Whether this instance wrote the Lease, and not another process with the same instance id. Also true if nobody can tell, because
    /// our annotations were removed.
    pub(crate) fn has_written(&self, lease: &Lease) -> bool {
        lease.writer().is_none_or(|writer| writer == self.writer)
    }
}
