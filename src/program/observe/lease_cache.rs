//! The watch of Leases that all observers use. It caches the latest version of each Lease, and how the previous leadership ended.

use std::{collections::HashMap, future::ready, sync::Mutex};

use futures_util::{Stream, TryStreamExt};
use kube::{
    Api, ResourceExt,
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
use crate::{LockError, program::targets, support::mutex::lock};

/// How many bytes of notes are kept for a namespace. One note may have 250 kB, and most have 300 bytes.
const NOTES_MAX: usize = 4 << 20;

pub(crate) struct LeaseCache {
    pub(crate) locks: Store<ObservedLease>,
    writer: Mutex<Writer<ObservedLease>>,
    /// The notes of replicas by their namespace, if the watch selects them.
    notes: Mutex<HashMap<Option<String>, Notes>>,
}

#[derive(Default)]
struct Notes {
    /// A note that did not fit into [`NOTES_MAX`] is kept without its text.
    by_name: HashMap<String, ObservedLease>,
    bytes: usize,
}

impl Notes {
    fn insert(&mut self, mut lease: ObservedLease) {
        let length = lease.note.as_deref().map_or(0, str::len);
        let earlier = self
            .by_name
            .get(&lease.name_any())
            .and_then(|earlier| earlier.note.as_deref());
        self.bytes -= earlier.map_or(0, str::len);
        if self.bytes + length <= NOTES_MAX {
            self.bytes += length;
        } else {
            if self.is_complete() {
                tracing::warn!(
                    target: targets::OPERATOR_WATCH, namespace = lease.namespace(),
                    "standbys are not counted in this namespace, because its leasewarden.replica Leases have more than {NOTES_MAX} bytes"
                );
            }
            lease.note = None;
        }
        self.by_name.insert(lease.name_any(), lease);
    }

    /// Returns whether there was such a note.
    fn remove(&mut self, name: &str) -> bool {
        let Some(lease) = self.by_name.remove(name) else {
            return false;
        };
        self.bytes -= lease.note.as_deref().map_or(0, str::len);
        true
    }

    fn is_complete(&self) -> bool {
        self.by_name.values().all(|lease| lease.note.is_some())
    }
}

pub(crate) enum LeaseEvent {
    /// The Leases were listed again, so any of them may have changed.
    Listed,
    Renewed(ObjectRef<ObservedLease>),
    /// A lock was created or deleted, or has changed in another way than by a renewal.
    Changed(ObjectRef<ObservedLease>),
}

impl LeaseCache {
    pub(crate) fn new() -> Self {
        let (locks, writer) = store();
        Self {
            locks,
            writer: Mutex::new(writer),
            notes: Mutex::default(),
        }
    }

    /// Returns the notes. Omits each namespace whose notes did not all fit, because an incomplete set would show too few standbys.
    pub(crate) fn notes(&self) -> Vec<ObservedLease> {
        let notes = lock(&self.notes);
        let complete = notes.values().filter(|notes| notes.is_complete());
        complete
            .flat_map(|notes| notes.by_name.values().cloned())
            .collect()
    }

    /// Keeps the cache up to date while it is polled. It never ends.
    pub(crate) fn watch(
        &self,
        api: Api<DeserializeGuard<ObservedLease>>,
        config: Config,
        recovery: Recovery,
    ) -> impl Stream<Item = Result<LeaseEvent, LockError>> {
        watch(api, config, recovery, self.locks.clone()).try_filter_map(|event| ready(Ok(self.apply(event))))
    }

    fn apply(&self, mut event: Event<ObservedLease>) -> Option<LeaseEvent> {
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
        lock(&self.writer).apply_watcher_event(&event);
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
                notes.entry(lease.namespace()).or_default().insert(lease.clone());
                true
            }
            Event::Delete(lease) => {
                let own = notes.get_mut(&lease.namespace());
                let was_note = own.is_some_and(|own| own.remove(&lease.name_any()));
                notes.retain(|_, notes| !notes.by_name.is_empty());
                was_note
            }
            Event::Init => {
                notes.clear();
                false
            }
            _ => false,
        }
    }
}

#[cfg(test)]
mod tests {
    use kube::Resource;

    use super::*;
    use crate::program::observe::lease::tests::lease;

    fn note(namespace: &str, name: usize, bytes: usize) -> ObservedLease {
        let mut note = lease("a", 1, 5);
        (note.meta_mut().namespace, note.meta_mut().name) =
            (Some(namespace.to_owned()), Some(name.to_string()));
        note.note = Some("x".repeat(bytes).into());
        note
    }

    #[test]
    fn huge_notes_cost_only_their_own_namespace_its_standbys() {
        let cache = LeaseCache::new();
        for name in 0..40 {
            cache.apply(Event::Apply(note("flood", name, 250_000)));
        }
        cache.apply(Event::Apply(note("shop", 0, 250_000)));
        let texts = |notes: &Notes| {
            notes
                .by_name
                .values()
                .filter(|lease| lease.note.is_some())
                .count()
        };
        assert_eq!(
            texts(&lock(&cache.notes)[&Some("flood".to_owned())]),
            NOTES_MAX / 250_000
        );
        assert_eq!(cache.notes().len(), 1);
        for name in 1..40 {
            cache.apply(Event::Delete(note("flood", name, 0)));
        }
        for _ in 0..40 {
            cache.apply(Event::Apply(note("flood", 1, 250_000)));
        }
        assert_eq!(cache.notes().len(), 3);
    }

    #[test]
    fn a_new_list_keeps_the_time_for_which_a_version_was_seen() {
        let cache = LeaseCache::new();
        let mut first = lease("a", 1, 5);
        first.certainly_free_at = None;
        cache.apply(Event::Apply(first));
        for (written, is_new) in [(5, false), (6, true)] {
            for event in [
                Event::Init,
                Event::InitApply(lease("a", 1, written)),
                Event::InitDone,
            ] {
                cache.apply(event);
            }
            assert_eq!(cache.locks.state()[0].certainly_free_at.is_some(), is_new);
        }
    }
}
