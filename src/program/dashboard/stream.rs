//! One stream on the board: its time line, and whether it needs attention. Everything here is a pure function of rows and the time.
//!
//! A Lease tells how a leadership ended. The other stores do not, so that is concluded from the last expiry that was read.

use std::cmp::Reverse;

use jiff::{SignedDuration, Timestamp};
use serde::Serialize;

use crate::{
    crd::{Ended, HISTORY_MAX, PastLeader},
    lock::{pause_reason, replica_name},
    program::{
        observe::{Row, status::ending},
        text::printable,
    },
};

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

/// A leadership, or a pause.
#[derive(Debug, Clone, PartialEq)]
pub(super) struct Term {
    /// Escaped, because the operator's history is.
    pub(super) holder: String,
    pub(super) token: Option<i64>,
    pub(super) from: Option<Timestamp>,
    pub(super) to: Option<Timestamp>,
    /// The word of `leasewarden history`. `None` while it lasts.
    pub(super) ended: Option<String>,
}

#[derive(Debug, Default)]
pub(super) struct Stream {
    pub(super) name: String,
    /// The namespace and the name of its Lease.
    pub(super) lease: Option<(String, String)>,
    pub(super) leader: Option<Term>,
    pub(super) expires_at: Option<Timestamp>,
    /// The names of the replicas that stand by, if they say so.
    pub(super) standbys: Option<Vec<String>>,
    /// The latest first.
    pub(super) past: Vec<Term>,
    /// Since when the store has no record of a stream that it had.
    pub(super) gone_at: Option<Timestamp>,
}

/// Unique on the board. With name prefixes, two Leases of a namespace can have the same stream.
pub(super) fn id(row: &Row) -> String {
    match lease(row) {
        Some((namespace, name)) => format!("{namespace}/{name}"),
        None => row.stream.clone(),
    }
}

fn lease(row: &Row) -> Option<(String, String)> {
    Some((row.namespace()?.to_owned(), row.details.as_ref()?.lease_name()))
}

impl Term {
    fn of(past: &PastLeader) -> Self {
        Self {
            holder: printable(&past.holder_identity),
            token: past.fencing_token,
            from: past.from.as_ref().map(|time| time.0),
            to: past.to.as_ref().map(|time| time.0),
            ended: Some(ending(past)),
        }
    }

    /// The reason, if this is a pause.
    pub(super) fn pause(&self) -> Option<&str> {
        pause_reason(&self.holder)
    }

    /// The Pod or host, as the standbys name it. `None` for a pause.
    pub(super) fn replica(&self) -> Option<&str> {
        Some(replica_name(&self.holder)).filter(|_| self.pause().is_none())
    }

    fn is_same(&self, other: &Self) -> bool {
        (&self.holder, self.token) == (&other.holder, other.token)
            && (self.token.is_some() || self.from == other.from)
    }

    fn end(self, ended: Ended, to: Option<Timestamp>) -> Self {
        let ended = Some(format!("{ended:?}"));
        Self { to, ended, ..self }
    }
}

impl Stream {
    pub(super) fn new(row: &Row) -> Self {
        Self {
            name: row.stream.clone(),
            lease: lease(row),
            ..Self::default()
        }
    }

    pub(super) fn namespace(&self) -> Option<&str> {
        Some(&self.lease.as_ref()?.0)
    }

    pub(super) fn update(&mut self, row: &Row, now: Timestamp) {
        let leader = row.leader.as_ref().map(|leader| Term {
            holder: printable(&leader.holder),
            token: leader.token,
            from: leader.acquired_at,
            to: None,
            ended: None,
        });
        if row.exists() {
            self.gone_at = None;
        } else if self.leader.is_some() || self.lease.is_some() {
            self.gone_at.get_or_insert(now);
        }
        let history = row.status().into_iter().flat_map(|status| &status.history);
        self.set(leader, history.map(Term::of).collect(), now);
        self.expires_at = row.expires_at();
    }

    /// After an outage, the last expiry says nothing about how a leadership ended.
    pub(super) fn missed_changes(&mut self, is_listed: bool, now: Timestamp) {
        self.expires_at = None;
        if !is_listed {
            self.gone_at.get_or_insert(now);
            self.set(None, Vec::new(), now);
        }
    }

    /// Merges the store's `history` with what was seen here. The store's word counts, unless it is "Unknown".
    fn set(&mut self, leader: Option<Term>, history: Vec<Term>, now: Timestamp) {
        let last = self
            .leader
            .take()
            .map(|last| match self.expires_at.filter(|_| self.lease.is_none()) {
                // Nothing has gone wrong if a pause ends by itself.
                Some(expiry) if expiry <= now && last.pause().is_some() => {
                    last.end(Ended::Released, Some(expiry))
                }
                Some(expiry) if expiry <= now => last.end(Ended::Expired, Some(expiry)),
                Some(_) => last.end(
                    Ended::Released,
                    leader.as_ref().and_then(|next| next.from).or(Some(now)),
                ),
                None => last.end(Ended::Unknown, None),
            });
        for term in last.into_iter().chain(std::mem::replace(&mut self.past, history)) {
            match self.past.iter_mut().find(|known| known.is_same(&term)) {
                Some(known) if known.ended.as_deref() == Some("Unknown") => *known = term,
                Some(_) => {}
                None => self.past.push(term),
            }
        }
        // This also takes back the end of a leader that has renewed its lock late.
        self.past
            .retain(|term| !leader.as_ref().is_some_and(|leader| leader.is_same(term)));
        if self.past.iter().all(|term| term.from.is_some()) {
            self.past.sort_by_key(|term| Reverse((term.from, term.token)));
        }
        self.past.truncate(HISTORY_MAX);
        self.leader = leader;
    }

    /// The present term, and then the past ones.
    pub(super) fn terms(&self) -> impl Iterator<Item = &Term> {
        self.leader.iter().chain(&self.past)
    }

    /// Since when this instance leads, or nobody does.
    pub(super) fn since(&self) -> Option<Timestamp> {
        match &self.leader {
            Some(leader) => leader.from,
            None => self.past.first()?.to,
        }
    }

    pub(super) fn state(&self, now: Timestamp) -> State {
        let is_new = |term: &&Term| term.from.is_some_and(|from| now.duration_since(from) < RECENT);
        match &self.leader {
            None => State::NoLeader,
            Some(leader) if leader.pause().is_some() => State::Paused,
            Some(_) if self.terms().filter(is_new).count() > FLAPS => State::Flapping,
            Some(leader) if is_new(&leader) && !self.past.is_empty() => State::Moved,
            Some(_) => State::Steady,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::program::observe::observed::tests::second;

    fn term(holder: &str, from: i64) -> Term {
        Term {
            holder: holder.to_owned(),
            token: Some(from),
            from: Some(second(from)),
            to: None,
            ended: None,
        }
    }

    /// `a` leads since second 1, and until second 20 unless it renews.
    fn led() -> Stream {
        Stream {
            leader: Some(term("a", 1)),
            expires_at: Some(second(20)),
            ..Stream::default()
        }
    }

    #[test]
    fn without_a_lease_the_last_expiry_tells_how_a_leadership_ended() {
        for (next, now, ended, to) in [
            (None, 10, Ended::Released, 10),
            (Some(term("b", 9)), 10, Ended::Released, 9),
            (Some(term("b", 21)), 21, Ended::Expired, 20),
        ] {
            let mut stream = led();
            stream.set(next, Vec::new(), second(now));
            assert_eq!(stream.past, [term("a", 1).end(ended, Some(second(to)))]);
        }
    }

    #[test]
    fn a_renewal_ends_nothing() {
        let mut stream = led();
        stream.set(Some(term("a", 1)), Vec::new(), second(30));
        assert_eq!((stream.state(second(30)), stream.past), (State::Steady, vec![]));
    }

    #[test]
    fn an_end_during_an_outage_is_unknown_until_the_operator_tells() {
        let mut stream = led();
        stream.missed_changes(true, second(30));
        stream.set(Some(term("b", 25)), Vec::new(), second(30));
        assert_eq!(stream.past, [term("a", 1).end(Ended::Unknown, None)]);

        let told = vec![term("a", 1).end(Ended::Released, Some(second(24)))];
        stream.set(Some(term("b", 25)), told.clone(), second(31));
        assert_eq!(stream.past, told);
        stream.set(
            Some(term("b", 25)),
            vec![term("a", 1).end(Ended::Unknown, None)],
            second(32),
        );
        assert_eq!(stream.past, told);
    }

    #[test]
    fn a_stream_flaps_from_its_sixth_leader_in_ten_minutes() {
        let mut stream = led();
        let states = [2, 3, 4, 5, 6].map(|now| {
            stream.set(Some(term("b", now)), Vec::new(), second(now));
            stream.state(second(now))
        });
        assert_eq!(states[3..], [State::Moved, State::Flapping]);
        assert_eq!(stream.state(second(601)), State::Moved);
        assert_eq!(stream.state(second(606)), State::Steady);
    }
}
