//! One stream on the board, and whether it needs attention. Everything here is pure.

use jiff::{SignedDuration, Timestamp};
use serde::Serialize;

use crate::program::observe::{ObservedStream, observation::Term, timeline::Timeline};

/// A stream flaps if it had more than this many new leaders within [`RECENT`], as for the alert `LeasewardenLeaderFlapping`.
const FLAPS: usize = 5;
const RECENT: SignedDuration = SignedDuration::from_mins(10);

/// The states in the order of the page.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize)]
#[serde(rename_all = "kebab-case")]
pub(super) enum State {
    NoLeader,
    Paused,
    Flapping,
    /// It has changed its leader recently.
    Moved,
    Steady,
}

#[derive(Debug, Default)]
pub(super) struct Entry {
    pub(super) name: String,
    /// The namespace and the name of its Lease.
    pub(super) lease: Option<(String, String)>,
    pub(super) timeline: Timeline,
    pub(super) expires_at: Option<Timestamp>,
    /// The names of the replicas that stand by, if they say so.
    pub(super) standbys: Option<Vec<String>>,
    /// Since when the store has no record of a stream that it had.
    pub(super) gone_at: Option<Timestamp>,
}

/// Unique on the board. With name prefixes, two Leases of a namespace can have the same stream.
pub(super) fn id(row: &ObservedStream) -> String {
    match lease(row) {
        Some((namespace, name)) => format!("{namespace}/{name}"),
        None => row.name.clone(),
    }
}

fn lease(row: &ObservedStream) -> Option<(String, String)> {
    Some((row.namespace()?.to_owned(), row.lease_name()?.to_owned()))
}

impl Entry {
    pub(super) fn new(row: &ObservedStream) -> Self {
        Self {
            name: row.name.clone(),
            lease: lease(row),
            ..Self::default()
        }
    }

    pub(super) fn namespace(&self) -> Option<&str> {
        Some(&self.lease.as_ref()?.0)
    }

    pub(super) fn leader(&self) -> Option<&Term> {
        self.timeline.leader.as_ref()
    }

    pub(super) fn update(&mut self, row: &ObservedStream, now: Timestamp) {
        if row.exists() {
            self.gone_at = None;
        } else if self.leader().is_some() || self.lease.is_some() {
            self.gone_at.get_or_insert(now);
        }
        // The reader forgets what it has seen when it lists again, and when a record is deleted.
        let earlier = std::mem::replace(&mut self.timeline, row.timeline.clone());
        self.timeline.merge(earlier);
        self.expires_at = row.expires_at;
    }

    /// The stream's record has gone during an outage.
    pub(super) fn vanish(&mut self, now: Timestamp) {
        self.gone_at.get_or_insert(now);
        self.timeline.lose_track();
        self.expires_at = None;
    }

    pub(super) fn state(&self, now: Timestamp) -> State {
        let is_new = |term: &&Term| term.from.is_some_and(|from| now.duration_since(from) < RECENT);
        match self.leader() {
            None => State::NoLeader,
            Some(leader) if leader.pause().is_some() => State::Paused,
            Some(_) if self.timeline.terms().filter(is_new).count() > FLAPS => State::Flapping,
            Some(leader) if is_new(&leader) && !self.timeline.past.is_empty() => State::Moved,
            Some(_) => State::Steady,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::program::observe::{lease::tests::second, timeline::tests::led_by};

    #[test]
    fn a_stream_flaps_from_its_sixth_leader_in_ten_minutes() {
        let mut entry = Entry::default();
        let states = [1, 2, 3, 4, 5, 6].map(|now| {
            let row = ObservedStream {
                timeline: led_by("a", now),
                ..ObservedStream::default()
            };
            entry.update(&row, second(now));
            // A renewal changes nothing.
            entry.update(&row, second(now));
            entry.state(second(now))
        });
        assert_eq!(states[0], State::Steady);
        assert_eq!(states[4..], [State::Moved, State::Flapping]);
        assert_eq!(entry.state(second(601)), State::Moved);
        assert_eq!(entry.state(second(606)), State::Steady);
    }
}
