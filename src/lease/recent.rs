//! Remembers the Leases that this process has released, so that it can acquire them again without a read.
//!
//! Only a Lease that is free by our own write is remembered. [`Known::decide`] bases nothing on it but a write, which gets a conflict if the
//! Lease has changed. The read has a second effect: it gives the standbys of other processes a head start. So it is skipped only while nobody
//! else seems to want the lock.

use std::{
    collections::HashMap,
    sync::{Arc, Mutex},
    time::Duration,
};

use super::{
    protocol::{known::Known, wire::Lease},
    stream::is_written_by,
};
use crate::{lock::Moment, support::mutex::lock};

/// How many Leases are remembered. This bounds memory, because a program may use millions of streams over time.
const LEASES_MAX: usize = 256;
/// A standby is invisible until it wins, so it gets a head start this often: a read, or a pause of this length after a release.
const HEAD_START_EVERY: Duration = Duration::from_millis(100);
/// After another process has had the lock, each acquisition begins with a read for this long.
const SHARED_FOR: Duration = Duration::from_secs(10);

#[derive(Default)]
pub(super) struct RecentLeases(Mutex<HashMap<Arc<str>, Recent>>);

struct Recent {
    /// The state after the release, until it is used or the Lease changes.
    known: Option<Box<Known>>,
    /// The version and the time of the release.
    version: u64,
    released: Moment,
    last_head_start: Moment,
    shared_until: Moment,
}

impl RecentLeases {
    /// Remembers the state of a stream that is evicted, if the last write to its Lease was a release by this `process`.
    pub(super) fn remember(&self, name: Arc<str>, known: &Known, process: &str, now: Moment) {
        let is_ours = |lease: &Lease| lease.holder_who_may_act().is_none() && is_written_by(lease, process);
        if !known.lease.as_ref().is_some_and(is_ours) {
            return;
        }
        let mut leases = lock(&self.0);
        let before = leases.remove(&name);
        if leases.len() == LEASES_MAX {
            leases.clear();
        }
        let recent = Recent {
            known: Some(Box::new(known.clone())),
            version: known.version(),
            released: now,
            last_head_start: before.as_ref().map_or(now, |before| before.last_head_start),
            shared_until: before.map_or(now, |before| before.shared_until),
        };
        leases.insert(name, recent);
    }

    /// The state with which a stream begins. `None` if its first call should read the Lease.
    pub(super) fn take(&self, name: &str, now: Moment) -> Option<Known> {
        let mut leases = lock(&self.0);
        let recent = leases.get_mut(name)?;
        let known = recent.known.take();
        if now.since(recent.last_head_start) >= HEAD_START_EVERY {
            recent.last_head_start = now;
            if now.since(recent.released) < HEAD_START_EVERY {
                return None;
            }
        }
        known.filter(|_| now >= recent.shared_until).map(|known| *known)
    }

    /// Learns a version of any Lease, from a reply or a watch.
    pub(super) fn learn(&self, lease: &Lease, process: &str, now: Moment) {
        if let Some(recent) = lock(&self.0).get_mut(lease.metadata.name.as_str())
            && lease.version() > recent.version
        {
            recent.known = None;
            if !is_written_by(lease, process) {
                recent.shared_until = now + SHARED_FOR;
            }
        }
    }

    pub(super) fn forget(&self, name: &str) {
        lock(&self.0).remove(name);
    }

    #[cfg(test)]
    pub(super) fn len(&self) -> usize {
        lock(&self.0).len()
    }
}
