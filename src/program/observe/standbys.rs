//! Reads the standbys of streams from the notes of replicas that spread.

use std::{collections::HashMap, sync::Arc, time::Duration};

use jiff::Timestamp;
use kube::ResourceExt;

use super::{lease::ObservedLease, stream::ObservedStream};
use crate::{
    lease::{Naming, prefix_of},
    lock::{NOTE_LIFE, backend_of},
    placement::{Note, View, live_notes},
    program::admin::Admin,
};

/// The replicas' notes, keyed by namespace and name prefix. Both parts of the key are empty outside Kubernetes. Unreadable notes are
/// skipped silently, because the replicas already warn about them.
#[derive(Default)]
pub(crate) struct Standbys(HashMap<(String, String), View>);

impl Standbys {
    pub(crate) fn of_leases<'a>(leases: impl IntoIterator<Item = &'a ObservedLease>, now: Timestamp) -> Self {
        let mut notes = HashMap::<_, Vec<_>>::new();
        for lease in leases {
            let place = (
                lease.namespace().unwrap_or_default(),
                prefix_of(&lease.name_any()).to_owned(),
            );
            let age = |written| now.duration_since(written).try_into().unwrap_or_default();
            notes
                .entry(place)
                .or_default()
                .extend(lease.note.as_deref().zip(lease.lock.written.map(age)));
        }
        Self(
            notes
                .into_iter()
                .map(|(place, notes)| (place, view(notes)))
                .collect(),
        )
    }

    pub(super) async fn of_store(store: &dyn Admin) -> Option<Self> {
        if store.unused().is_some() {
            return None;
        }
        let notes = backend_of(&*store.locks().ok()?)?
            .read_notes(NOTE_LIFE)
            .await
            .ok()?;
        let view = view(notes.iter().map(|note| (&*note.text, note.age)).collect());
        Some(Self([(Default::default(), view)].into()))
    }

    pub(crate) fn add_to(&self, stream: &mut ObservedStream) {
        let (namespace, lease) = stream.namespace().zip(stream.lease_name()).unwrap_or_default();
        stream.standbys = self.of(namespace, lease, &stream.name);
    }

    /// The names of the stream's standbys. `None` if no replica of the stream spreads.
    pub(crate) fn of(&self, namespace: &str, lease: &str, stream: &str) -> Option<Vec<String>> {
        let naming = Naming::of(lease, stream);
        let prefix = naming.as_ref().and_then(Naming::prefix).unwrap_or_default();
        self.0
            .get(&(namespace.to_owned(), prefix.to_owned()))?
            .standbys(stream)
    }
}

fn view(notes: Vec<(&str, Duration)>) -> View {
    let parse = |(text, age)| Some((Arc::new(Note::parse(text).ok()?), age));
    View::new(live_notes(notes.into_iter().filter_map(parse)))
}
