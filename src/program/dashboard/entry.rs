//! One stream on the board, with all leaders that the dashboard has seen. Everything here is pure.

use jiff::Timestamp;

use crate::{lock::Vacancy, program::observe::ObservedStream};

#[derive(Default)]
pub(super) struct Entry {
    pub(super) stream: ObservedStream,
    /// Since when the store has no record of a stream that it had.
    pub(super) gone_at: Option<Timestamp>,
}

/// Unique on the board. With name prefixes, two Leases of a namespace can have the same stream.
pub(super) fn id(row: &ObservedStream) -> String {
    match row.namespace().zip(row.lease_name()) {
        Some((namespace, name)) => format!("{namespace}/{name}"),
        None => row.name.clone(),
    }
}

impl Entry {
    pub(super) fn update(&mut self, row: &ObservedStream, now: Timestamp) {
        if row.exists() {
            self.gone_at = None;
        } else {
            self.gone_at.get_or_insert(now);
        }
        let earlier = std::mem::replace(&mut self.stream, row.clone());
        // The reader forgets what it has seen when it lists again, and when a record is deleted.
        self.stream.timeline.merge(earlier.timeline);
        // These are read apart from the locks.
        (self.stream.standbys, self.stream.is_declared) = (earlier.standbys, earlier.is_declared);
    }

    /// The stream's record has gone during an outage.
    pub(super) fn vanish(&mut self, now: Timestamp) {
        if self.gone_at.is_none() {
            self.stream.lose_track(Vacancy::NoRecord);
            self.gone_at = Some(now);
        }
    }
}
