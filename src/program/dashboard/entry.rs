//! One stream on the board, with all leaders that the dashboard has seen. Everything here is pure.

use jiff::Timestamp;

use crate::{
    lock::{Phase, Vacancy},
    program::observe::{
        ObservedStream,
        observation::{Holding, Term},
    },
};

#[derive(Default)]
pub(super) struct Entry {
    pub(super) stream: ObservedStream,
    /// Since when the store has no record of a stream that it had.
    pub(super) gone_at: Option<Timestamp>,
    /// The leaderships that have ended in a minimum hold, each with the time at which its hold began.
    holds: Vec<(Term, Timestamp)>,
}

/// The key of a stream on the board. It uses the Lease's name, because with name prefixes two Leases of a namespace can have the same stream.
pub(super) fn id(row: &ObservedStream) -> String {
    match row.namespace().zip(row.lease_name()) {
        Some((namespace, name)) => format!("{namespace}/{name}"),
        None => row.name.clone(),
    }
}

impl Entry {
    /// A stream that is declared, but has no Lease. It leaves the board together with its declaration.
    pub(super) fn declared(stream: ObservedStream) -> Self {
        Self {
            stream,
            gone_at: Some(Timestamp::UNIX_EPOCH),
            holds: Vec::new(),
        }
    }

    /// Whether the page lists the stream. An undeclared stream is hidden when its Lease is deleted, but its leaders are kept, because a replica
    /// may create the Lease again. Streams of other stores stay listed, because each release there deletes the record.
    pub(super) fn is_shown(&self) -> bool {
        self.gone_at.is_none() || self.stream.is_declared || self.stream.namespace().is_none()
    }

    /// When the minimum hold of this leadership began, if one was seen.
    pub(super) fn hold_from(&self, term: &Term) -> Option<Timestamp> {
        let (_, from) = self.holds.iter().find(|(held, _)| held.is_same(term))?;
        Some(*from)
    }

    pub(super) fn update(&mut self, row: &ObservedStream, now: Timestamp) {
        if row.exists() {
            self.gone_at = None;
        } else {
            self.gone_at.get_or_insert(now);
        }
        self.notice_hold(row, now);
        let earlier = std::mem::replace(&mut self.stream, row.clone());
        // Keep the earlier terms, because the reader forgets them when it lists again, and when a record is deleted.
        self.stream.timeline.merge(earlier.timeline);
        // Keep the standbys and the declaration, because they are read separately from the locks.
        (self.stream.standbys, self.stream.is_declared) = (earlier.standbys, earlier.is_declared);
        self.holds
            .retain(|(held, _)| self.stream.timeline.terms().any(|term| term.is_same(held)));
    }

    fn notice_hold(&mut self, row: &ObservedStream, now: Timestamp) {
        let term = row.timeline.terms().next();
        let Some(term) = term.filter(|term| row.has_left_hold() && self.hold_from(term).is_none()) else {
            return;
        };
        let lock = row.lease().map(|lease| &lease.lock);
        let written = lock
            .filter(|lock| lock.holding == Holding::Held)
            .and_then(|lock| lock.expiry?.checked_sub(lock.ttl?).ok());
        // Only a Lease tells when the work ended. For other stores, use now if the last poll saw this leader, and otherwise the term's start.
        let has_just_ended = !matches!(row.phase, Phase::Free(_))
            && self.stream.leader().is_some_and(|last| last.is_same(term));
        let from = written.or(has_just_ended.then_some(now)).or(term.from);
        self.holds.extend(from.map(|from| (term.clone(), from)));
    }

    /// Marks the stream as gone, because its record has disappeared during an outage.
    pub(super) fn vanish(&mut self, now: Timestamp) {
        if self.gone_at.is_none() {
            self.stream.lose_track(Vacancy::NoRecord);
            self.gone_at = Some(now);
        }
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use serde_json::json;

    use super::*;
    use crate::program::observe::{
        lease::tests::{lasting, lease, second},
        timeline::tests::led_by,
    };

    fn holds(entry: &Entry) -> Vec<Option<i64>> {
        let terms = entry.stream.timeline.terms();
        terms
            .map(|term| entry.hold_from(term).map(Timestamp::as_second))
            .collect()
    }

    #[test]
    fn a_lease_tells_when_a_hold_began_and_the_next_run_keeps_that() {
        let hold = lasting(60_000, 60, &json!({"outcome": "finished", "minimum_hold": true}));
        for first_seen in [130, 190] {
            let mut row = ObservedStream::of_lease(
                "orders",
                "shop",
                "orders",
                Some(Arc::new(hold.clone())),
                second(first_seen),
            );
            let mut entry = Entry::default();
            entry.update(&row, second(first_seen));
            assert_eq!(holds(&entry), [Some(100)]);
            row.observe_lease(Some(Arc::new(lease("b", 2, 200))), second(200));
            entry.update(&row, second(200));
            assert_eq!(holds(&entry), [None, Some(100)]);
        }
    }

    #[test]
    fn outside_leases_a_hold_begins_when_the_work_is_seen_to_end() {
        let (works, waits) = (Phase::Working { renews: true }, Phase::Hold { is_flagged: true });
        for (polls, from) in [
            ([works, works, works], None),
            ([works, waits, waits], Some(20)),
            ([waits, waits, waits], Some(5)),
        ] {
            let mut entry = Entry::default();
            for (phase, now) in polls.into_iter().zip([10, 20, 30]) {
                let row = ObservedStream {
                    timeline: led_by("a", 5),
                    phase,
                    ..ObservedStream::default()
                };
                entry.update(&row, second(now));
            }
            assert_eq!(holds(&entry), [from]);
        }
    }

    #[test]
    fn a_lease_that_was_deleted_during_an_outage_goes_too() {
        let lease = Some(Arc::new(lease("a", 1, 100)));
        let mut entry = Entry::default();
        entry.update(
            &ObservedStream::of_lease("orders", "shop", "orders", lease, second(100)),
            second(100),
        );
        assert!(entry.is_shown());
        entry.vanish(second(101));
        assert!(!entry.is_shown());
    }
}
