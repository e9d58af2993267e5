//! All streams that the dashboard knows, and how old that knowledge is.

use std::{
    collections::{BTreeMap, HashSet},
    time::Instant,
};

use jiff::{SignedDuration, Timestamp};

use super::entry::{Entry, id};
use crate::program::observe::{ObservedStream, Standbys};

/// How long a stream is still shown after its record has gone. Programs that lock a new name for each job would fill the memory.
const KEEP_GONE: SignedDuration = SignedDuration::from_hours(1);

#[derive(Default)]
pub(super) struct Board {
    /// By their [`id`].
    pub(super) streams: BTreeMap<String, Entry>,
    /// When the store last answered: on its clock, and on ours.
    pub(super) read: Option<(Timestamp, Instant)>,
    /// Why the store cannot be read.
    pub(super) problem: Option<String>,
    /// Why the operator's history is missing.
    pub(super) notice: Option<String>,
    /// Why the namespace cannot have streams.
    pub(super) why_empty: Option<String>,
}

impl Board {
    /// Takes the streams that have changed.
    pub(super) fn update(&mut self, rows: &[ObservedStream], now: Timestamp) {
        for row in rows {
            let stream = self.streams.entry(id(row)).or_insert_with(|| Entry::new(row));
            stream.update(row, now);
        }
        let is_recent = |gone| now.duration_since(gone) < KEEP_GONE;
        self.streams
            .retain(|_, stream| stream.gone_at.is_none_or(is_recent));
        self.read = Some((now, Instant::now()));
    }

    pub(super) fn set_standbys(&mut self, standbys: &Standbys) {
        for stream in self.streams.values_mut() {
            let lease = stream.lease.as_ref().map_or("", |(_, name)| name);
            stream.standbys = standbys.of(stream.namespace().unwrap_or_default(), lease, &stream.name);
        }
    }

    /// Takes all streams, after a time in which changes were missed.
    pub(super) fn replace(&mut self, rows: &[ObservedStream], now: Timestamp) {
        if !self.streams.is_empty() {
            let listed: HashSet<_> = rows.iter().map(id).collect();
            for (id, stream) in &mut self.streams {
                if !listed.contains(id) {
                    stream.vanish(now);
                }
            }
        }
        self.update(rows, now);
    }
}
