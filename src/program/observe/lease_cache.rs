//! The one watch of Leases. It keeps the latest version of each, together with how the leadership before it ended.

use std::{collections::HashMap, future::ready, sync::Mutex};

use futures_util::{Stream, TryStreamExt};
use kube::{
    Api,
    core::DeserializeGuard,
    runtime::{
        reflector::{
            ObjectRef, Store,
            store::{Writer, store},
        },
        watcher::{Config, Event},
    },
};

use super::{
    lease::ObservedLease,
    timeline::Gap,
    watch::{Recovery, watch},
};
use crate::{LockError, support::mutex::lock};

pub(crate) struct LeaseCache {
    pub(crate) locks: Store<ObservedLease>,
    /// The notes of replicas, if the watch selects them.
    notes: Mutex<HashMap<ObjectRef<ObservedLease>, ObservedLease>>,
}

/// What has changed in the cache.
pub(crate) enum LeaseEvent {
    /// It has a new list, in which anything may have changed.
    Listed,
    Renewed(ObjectRef<ObservedLease>),
    /// A lock was created or deleted, or has changed in another way than by a renewal.
    Changed(ObjectRef<ObservedLease>),
}

impl LeaseCache {
    /// An empty cache, and the writer for its [`watch`](Self::watch).
    pub(crate) fn new() -> (Self, Writer<ObservedLease>) {
        let (locks, writer) = store();
        (
            Self {
                locks,
                notes: Mutex::default(),
            },
            writer,
        )
    }

    pub(crate) fn notes(&self) -> Vec<ObservedLease> {
        lock(&self.notes).values().cloned().collect()
    }

    /// Keeps the cache up to date while it is polled. It never ends.
    pub(crate) fn watch(
        &self,
        mut writer: Writer<ObservedLease>,
        api: Api<DeserializeGuard<ObservedLease>>,
        config: Config,
        recovery: Recovery,
    ) -> impl Stream<Item = Result<LeaseEvent, LockError>> {
        watch(api, config, recovery, self.locks.clone())
            .try_filter_map(move |event| ready(Ok(self.apply(&mut writer, event))))
    }

    fn apply(
        &self,
        writer: &mut Writer<ObservedLease>,
        mut event: Event<ObservedLease>,
    ) -> Option<LeaseEvent> {
        if self.take_if_note(&event) {
            return None;
        }
        let mut is_renewal = false;
        if let Event::Apply(lease) = &mut event
            && let Some(earlier) = self.locks.get(&ObjectRef::from_obj(lease))
        {
            is_renewal = lease.only_renews(&earlier);
            lease.lock.follow(&earlier.lock, Gap::None);
        }
        if let Event::InitApply(lease) = &mut event
            && let Some(earlier) = self.locks.get(&ObjectRef::from_obj(lease))
            && earlier.version == lease.version
        {
            lease.certainly_free_at = earlier.certainly_free_at;
        }
        writer.apply_watcher_event(&event);
        match &event {
            Event::Apply(lease) if is_renewal => Some(LeaseEvent::Renewed(ObjectRef::from_obj(lease))),
            Event::Apply(lease) | Event::Delete(lease) => {
                Some(LeaseEvent::Changed(ObjectRef::from_obj(lease)))
            }
            Event::InitDone => Some(LeaseEvent::Listed),
            Event::Init | Event::InitApply(_) => None,
        }
    }

    /// Keeps notes apart from the locks. Returns whether the event was about a note.
    fn take_if_note(&self, event: &Event<ObservedLease>) -> bool {
        let mut notes = lock(&self.notes);
        match event {
            Event::Apply(lease) | Event::InitApply(lease) if lease.note.is_some() => {
                notes.insert(ObjectRef::from_obj(lease), lease.clone());
                true
            }
            Event::Delete(lease) => notes.remove(&ObjectRef::from_obj(lease)).is_some(),
            Event::Init => {
                notes.clear();
                false
            }
            _ => false,
        }
    }
}
