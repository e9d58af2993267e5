//! All streams that the dashboard knows, and how old that knowledge is.

use std::{
    collections::{BTreeMap, HashMap, HashSet},
    time::Instant,
};

use jiff::{SignedDuration, Timestamp};

use super::entry::{Entry, id};
use crate::program::observe::{ObservedStream, Standbys};

/// How long a stream is kept after its record has gone. Without a limit, programs that lock a new name for each job would fill the memory.
const KEEP_GONE: SignedDuration = SignedDuration::from_hours(1);

#[derive(Default)]
pub(super) struct Board {
    /// The streams, keyed by their [`id`].
    pub(super) streams: BTreeMap<String, Entry>,
    /// When the store last answered: on its clock, and on ours.
    pub(super) read: Option<(Timestamp, Instant)>,
    /// When the store first answered, on its clock.
    pub(super) first_read: Option<Timestamp>,
    /// Why the store cannot be read.
    pub(super) problem: Option<String>,
    /// Why the operator's history is missing.
    pub(super) notice: Option<String>,
    /// Why the namespace cannot have streams.
    pub(super) why_empty: Option<String>,
}

impl Board {
    /// The streams on the page.
    pub(super) fn shown(&self) -> impl Iterator<Item = (&String, &Entry)> {
        self.streams.iter().filter(|(_, entry)| entry.is_shown())
    }

    /// Applies the streams that have changed, and drops undeclared streams whose record has been gone for [`KEEP_GONE`].
    pub(super) fn update(&mut self, rows: &[ObservedStream], now: Timestamp) {
        for row in rows {
            self.streams.entry(id(row)).or_default().update(row, now);
        }
        let is_recent = |gone| now.duration_since(gone) < KEEP_GONE;
        self.streams
            .retain(|_, entry| entry.stream.is_declared || entry.gone_at.is_none_or(is_recent));
        self.read = Some((now, Instant::now()));
        self.first_read.get_or_insert(now);
    }

    pub(super) fn set_standbys(&mut self, standbys: &Standbys) {
        for Entry { stream, .. } in self.streams.values_mut() {
            standbys.add_to(stream);
        }
    }

    /// Marks exactly the streams in `declared` as declared. If `adds` is set, also adds the declared streams that have no Lease.
    pub(super) fn declare(&mut self, declared: Vec<ObservedStream>, adds: bool) {
        let mut declared: HashMap<_, _> = declared.into_iter().map(|row| (id(&row), row)).collect();
        for (id, Entry { stream, .. }) in &mut self.streams {
            stream.is_declared = declared.remove(id).is_some_and(|row| row.name == stream.name);
        }
        // Skip a stream if the operator has found a Lease that our watch has not. That Lease lacks our labels, and may well have a leader.
        let has_no_lease =
            |(_, row): &(String, ObservedStream)| adds && row.timeline.record.is_none() && !row.exists();
        for (id, stream) in declared.into_iter().filter(has_no_lease) {
            self.streams.insert(id, Entry::declared(stream));
        }
    }

    /// Applies a full list of the streams, after changes may have been missed. Streams that the list lacks are marked as gone.
    pub(super) fn replace(&mut self, rows: &[ObservedStream], now: Timestamp) {
        let listed: HashSet<_> = rows.iter().map(id).collect();
        for (id, entry) in &mut self.streams {
            if !listed.contains(id) {
                entry.vanish(now);
            }
        }
        self.update(rows, now);
    }
}
