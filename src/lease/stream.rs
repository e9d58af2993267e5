//! A process keeps a [`StreamState`] in memory for each stream that it uses.

use std::{
    collections::HashMap,
    sync::{Arc, Mutex, MutexGuard, atomic::AtomicBool},
    time::Duration,
};

use tokio::sync::{Mutex as AsyncMutex, Notify};
use tokio_util::task::AbortOnDropHandle;

use super::{
    protocol::{instance::InstanceState, known::Known, wire::Lease},
    throttle::race::{Contender, Races},
    twin::Twin,
};
use crate::{
    lock::{InstanceId, Moment},
    support::mutex::lock,
};

/// How many characters at the start of a writer id are the same for all instances of a process. Only the backoff depends on that.
const PROCESS_ID_LENGTH: usize = 8;

/// A random id for a process.
pub(super) fn process_id() -> Arc<str> {
    uuid::Uuid::new_v4().simple().to_string()[..PROCESS_ID_LENGTH].into()
}

/// Whether the latest term of this Lease belongs to the `process`.
pub(super) fn is_written_by(lease: &Lease, process: &str) -> bool {
    lease.term().is_some_and(|term| term.writer.starts_with(process))
}

/// The Lease of a stream as this process last saw it, and the state of each instance that uses it in this process.
pub(super) struct StreamState {
    /// The Lease's name.
    pub(super) lease: Arc<str>,
    process: Arc<str>,
    known: Mutex<Known>,
    pub(super) twin: Option<Box<Twin>>,
    /// Notified after each change of `known`.
    pub(super) changes: Notify,
    instances: Mutex<HashMap<InstanceId, Arc<AsyncMutex<InstanceState>>>>,
    races: Mutex<Races>,
    /// The task that watches only this Lease, if this process may not watch all. Each waiting standby has a reference.
    pub(super) named_watch: Mutex<Option<Arc<AbortOnDropHandle<()>>>>,
    /// Whether the API server has permitted `named_watch`.
    pub(super) is_watched_by_name: AtomicBool,
    /// Whether the watch has shown the Lease since its latest list began.
    pub(super) is_listed: AtomicBool,
}

impl StreamState {
    pub(super) fn new(lease: Arc<str>, process: Arc<str>, known: Known, twin: Option<Twin>) -> Self {
        Self {
            lease,
            process,
            known: Mutex::new(known),
            twin: twin.map(Box::new),
            changes: Notify::new(),
            instances: Mutex::default(),
            races: Mutex::default(),
            named_watch: Mutex::default(),
            is_watched_by_name: AtomicBool::new(false),
            is_listed: AtomicBool::new(false),
        }
    }

    pub(super) fn known(&self) -> MutexGuard<'_, Known> {
        lock(&self.known)
    }

    pub(super) fn instance(&self, id: &InstanceId, now: Moment) -> Arc<AsyncMutex<InstanceState>> {
        self.forget_instances(now, Some(id));
        let new = || {
            let mut writer = uuid::Uuid::new_v4().simple().to_string();
            writer.replace_range(..PROCESS_ID_LENGTH, &self.process);
            Arc::new(AsyncMutex::new(InstanceState::new(id.clone(), writer)))
        };
        Arc::clone(lock(&self.instances).entry(id.clone()).or_insert_with(new))
    }

    /// Forgets the instances that no longer need their state, for example because they never got the lock.
    fn forget_instances(&self, now: Moment, except: Option<&InstanceId>) {
        let version = self.known().version();
        lock(&self.instances).retain(|id, state| {
            Some(id) == except
                || Arc::strong_count(state) > 1
                || state
                    .try_lock()
                    .is_ok_and(|state| !state.is_forgettable(now, version))
        });
    }

    /// Drops the state of `id` after its release, unless another call with that id is waiting.
    pub(super) fn forget(&self, id: &InstanceId) {
        lock(&self.instances).retain(|other, state| other != id || Arc::strong_count(state) > 1);
        self.known().stopped(id);
    }

    /// Whether nothing is lost if this process forgets the stream.
    pub(super) fn is_forgettable(&self, now: Moment) -> bool {
        self.forget_instances(now, None);
        lock(&self.instances).is_empty()
            && self.known().is_forgettable(now)
            && self.twin.as_ref().is_none_or(|twin| twin.is_forgettable(now))
    }

    pub(super) fn mark_stale(&self) {
        self.known().mark_stale();
        self.changes.notify_waiters();
    }

    /// The upper bound of the random backoff after the current holder's release.
    pub(super) fn backoff(&self, standby: &InstanceId) -> Duration {
        let known = self.known();
        let lease = known.lease.as_ref();
        let instance = lease.map_or("", Lease::holder);
        let process = lease.and_then(|lease| lease.term()?.writer.get(..PROCESS_ID_LENGTH));
        let process = process.unwrap_or(instance);
        self.races()
            .backoff_after(Contender { instance, process }, self.contender(standby))
    }

    pub(super) fn contender<'a>(&'a self, id: &'a InstanceId) -> Contender<'a> {
        Contender {
            instance: id.as_str(),
            process: &self.process,
        }
    }

    pub(super) fn races(&self) -> MutexGuard<'_, Races> {
        lock(&self.races)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_call_that_waits_for_a_release_of_its_id_is_not_forgotten_with_it() {
        let known = Known::new(crate::StreamName::new("orders").unwrap());
        let stream = StreamState::new("orders".into(), process_id(), known, None);
        let id = InstanceId::new("a").unwrap();
        let waiting = stream.instance(&id, Moment::ORIGIN);
        stream.forget(&id);
        assert!(Arc::ptr_eq(&waiting, &stream.instance(&id, Moment::ORIGIN)));
    }
}
