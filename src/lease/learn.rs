//! Maintains the cache of a [`LeaseLockService`]: applies replies and watch events to each stream's state, and evicts unused streams.

use std::sync::{Arc, atomic::Ordering::Relaxed};

use super::{
    protocol::{known::Known, wire::Lease},
    service::LeaseLockService,
    stream::StreamState,
    twin::Twin,
    watch::{Scope, Update},
};
use crate::{
    lock::{InstanceId, LockError, Moment, StreamName},
    support::{log::log, mutex::lock, telemetry::LEASE},
};

/// The most Leases whose names are logged. This bounds memory, because a program may use millions of streams over time.
const ANNOUNCED_MAX: usize = 1000;

impl LeaseLockService {
    /// Returns the state of a stream, and creates it on first use.
    pub(super) fn stream(&self, name: &StreamName) -> Arc<StreamState> {
        let lease = self.lease_name(name);
        let mut streams = lock(&self.streams);
        if let Some(stream) = streams.get(&*lease) {
            return Arc::clone(stream);
        }
        // Evict unused streams before the map has to grow.
        if streams.len() == streams.capacity() {
            let now = self.clock.now();
            streams.retain(|_, stream| !is_forgettable(stream, now));
            // Leave spare capacity, or a sweep that evicts few streams would run again after a few inserts.
            let kept = streams.len();
            streams.reserve(kept);
        }
        let lease = Arc::<str>::from(lease);
        let twin = self.naming.twin(name.as_str()).map(|twin| Twin::new(twin, name));
        let known = self.recent.take(&lease, self.clock.now());
        // In an overload, the read paces the streams that have just lost their locks. Without it, they can cause a second collapse.
        let known = known.filter(|_| !self.api.admission.is_overloaded());
        let stream = Arc::new(StreamState::new(
            Arc::clone(&lease),
            Arc::clone(&self.process),
            known.unwrap_or_else(|| Known::new(name.clone())),
            twin,
        ));
        // Do not cache a stream with an invalid name. If a note's Lease has that name, the stream would take the note's watch events.
        if self.naming.check(name.as_str()).is_ok() {
            self.cover(&lease);
            streams.insert(lease, Arc::clone(&stream));
        }
        stream
    }

    /// Logs the namespace and server of the first lock, because a laptop may use another namespace or cluster than the Pods. Also logs each
    /// Lease whose name differs from its stream's, because the user may expect to share that Lease with another library.
    pub(super) fn announce(&self, state: &StreamState) {
        let stream = state.known().stream().clone();
        let lease = Arc::clone(&state.lease);
        let mut announced = lock(&self.announced);
        if stream.as_str() == &*lease && !announced.is_empty() {
            return;
        }
        if announced.len() < ANNOUNCED_MAX && announced.insert(Arc::clone(&lease)) {
            let (namespace, server) = (self.namespace(), &self.server);
            log!(info, target: LEASE, %stream, %lease, "the lock of {stream} is the Lease {lease} in the namespace {namespace} at {server}");
        }
    }

    /// Learns a version of the Lease. `known_before` is the version that was known when the request was sent, or `None` for a watch event.
    pub(super) fn learn(
        &self,
        stream: &StreamState,
        lease: Lease,
        known_before: Option<u64>,
    ) -> Result<(), LockError> {
        let (now, wall) = (self.clock.now(), self.clock.wall());
        self.recent.learn(&lease, &self.process, now);
        let mut known = stream.known();
        if let Some(known_before) = known_before {
            known.notice_restore(now, &lease, known_before);
        }
        if known.learn(now, wall, lease)? {
            stream.changes.notify_waiters();
        }
        Ok(())
    }

    /// Learns that there is no Lease. Returns false if the reply is out of date.
    pub(super) fn learn_missing(&self, stream: &StreamState, known_before: u64) -> bool {
        let is_new = stream.known().learn_missing(self.clock.now(), known_before);
        if is_new {
            stream.changes.notify_waiters();
        }
        is_new
    }

    /// Drops the state of `id` after its release, and evicts the stream if nothing else uses it.
    pub(super) fn forget(&self, stream: Arc<StreamState>, id: &InstanceId) {
        stream.forget(id);
        let lease = Arc::clone(&stream.lease);
        drop(stream);
        let mut streams = lock(&self.streams);
        let now = self.clock.now();
        if streams
            .get(&lease)
            .is_some_and(|stream| is_forgettable(stream, now))
            && let Some(stream) = streams.remove(&lease)
        {
            self.recent.remember(lease, &stream.known(), &self.process, now);
        }
    }

    /// Handles a change that the watch of `scope` reports.
    pub(super) fn apply(&self, scope: Scope<'_>, update: Update) {
        let find = |name: &str| lock(&self.streams).get(name).cloned();
        let learn = |lease: Lease, is_new| match find(&lease.metadata.name) {
            Some(stream) => {
                stream.is_listed.store(true, Relaxed);
                // Ignore the error of an unusable Lease. The next call that wants to lock it returns that error.
                drop(self.learn(&stream, lease, None));
            }
            None => {
                self.recent.learn(&lease, &self.process, self.clock.now());
                self.notes.learn(&lease, is_new);
            }
        };
        match update {
            Update::Lease(lease) => learn(*lease, true),
            Update::Gone(name) => {
                self.recent.forget(&name);
                if let Some(stream) = find(&name) {
                    stream.mark_stale();
                }
            }
            Update::Page {
                leases,
                is_first,
                is_last,
            } => {
                let is_in_scope = |stream: &&Arc<StreamState>| scope.has_lock(&stream.lease);
                if is_first {
                    for stream in lock(&self.streams).values().filter(is_in_scope) {
                        stream.is_listed.store(false, Relaxed);
                    }
                }
                for lease in leases {
                    learn(lease, false);
                }
                if is_last {
                    self.is_watch_forbidden.store(false, Relaxed);
                    if scope.has_notes() {
                        self.notes.listed(Ok(()));
                    }
                    let streams = lock(&self.streams).clone();
                    for stream in streams
                        .values()
                        .filter(is_in_scope)
                        .filter(|stream| !stream.is_listed.load(Relaxed))
                    {
                        stream.mark_stale();
                    }
                }
            }
            Update::Forbidden(message) => {
                if scope.has_notes() {
                    self.notes.listed(Err(message));
                }
                self.is_watch_forbidden.store(true, Relaxed);
                // Wakes all standbys, because they must watch by name or poll from now on.
                lock(&self.streams)
                    .values()
                    .for_each(|stream| stream.changes.notify_waiters());
            }
        }
    }
}

/// Whether nothing is lost if the map forgets `stream`. Call this while the map is locked, because then nobody can get another
/// reference.
fn is_forgettable(stream: &Arc<StreamState>, now: Moment) -> bool {
    Arc::strong_count(stream) == 1 && stream.is_forgettable(now)
}
