//! Decides when a replica claims streams, and when it stops trying. Nothing here does I/O or reads a clock.
//!
//! The limits are those of a whole replica. On a host with one process for each stream, each process reads them from the notes of all.

use std::{
    collections::{BTreeMap, VecDeque},
    time::Duration,
};

use tokio::time::Instant;

use super::{
    note::{Claim, Key, Note},
    view::View,
};

/// The most claims that a replica has open.
const OPEN_MAX: usize = 32;
/// A claim has failed if its stream has not arrived this long after the leader gave it up.
const ARRIVAL: Duration = Duration::from_secs(5);
/// A claim has also failed if the work ends within this time.
const TRIAL: Duration = Duration::from_secs(30);
/// Only streams that a replica has led for this long allow it further claims.
const PROOF: Duration = Duration::from_secs(10);
/// For how long a transferred stream cannot be claimed.
const KEEP: Duration = Duration::from_secs(600);
/// The most kept streams in a note, which must not grow too long.
const KEPT_MAX: usize = 1000;
/// The backoff after one failure. It doubles with each further one.
const BACKOFF: Duration = Duration::from_secs(60);
const BACKOFF_MAX: Duration = Duration::from_secs(600);

#[derive(Default)]
pub(super) struct Claims {
    /// For how long the replica must lack its share before it claims.
    pub(super) claim_delay: Duration,
    had_its_share: Option<Instant>,
    /// How many streams the replica has led, back to [`PROOF`] ago.
    loads: VecDeque<(Instant, usize)>,
    open: BTreeMap<Key, Open>,
    /// When each claimed stream arrived, during its trial.
    won: BTreeMap<Key, Instant>,
    /// When each transferred stream arrived.
    kept: BTreeMap<Key, Instant>,
    failures: u32,
    /// The most of any process of the host, before its present backoff.
    failures_of_host: u32,
    backoff_until: Option<Instant>,
}

struct Open {
    claim: Claim,
    /// The id of the leader.
    giver: String,
    given_up: Option<Instant>,
}

impl Claims {
    /// Ends the claims that are decided, and makes new ones if `is_settled`. `own` has the present streams of the replica, and gets the
    /// claims.
    pub(super) fn update(&mut self, view: &View, own: &mut Note, is_settled: bool, now: Instant) {
        self.end_decided(view, own, now);
        own.in_backoff = self.is_in_backoff(now);
        own.failures = self.failures;
        self.kept
            .retain(|stream, at| now - *at < KEEP && own.leads.contains_key(stream));
        own.keeps = self.kept.keys().copied().take(KEPT_MAX).collect();
        if view.unit(&own.id).any(|note| note.in_backoff) {
            self.open.clear();
        } else {
            self.failures_of_host = view.unit(&own.id).map(|note| note.failures).max().unwrap_or(0);
        }
        if view.lacks_its_share(&own.id) == Some(false) {
            self.had_its_share = Some(now);
        }
        // A stream that fails everywhere goes from one replica to the next. Healthy ones must not move each time to make up for it.
        let is_due = is_settled && self.had_its_share.is_none_or(|at| now - at >= self.claim_delay);
        let room = self.room(view, &own.id, now);
        // Otherwise it would overlook the streams that it has just claimed or taken over.
        let is_current = view
            .note(&own.id)
            .is_some_and(|shown| shown.leads == own.leads && shown.claims.iter().eq(self.claims()));
        if is_due && is_current && !own.in_backoff {
            for (claim, giver) in view.moves(&own.id, room) {
                let open = Open {
                    claim,
                    giver: giver.to_owned(),
                    given_up: None,
                };
                self.open.entry(open.claim.stream).or_insert(open);
            }
        }
        own.claims = self.claims().cloned().collect();
    }

    fn claims(&self) -> impl Iterator<Item = &Claim> {
        self.open.values().map(|open| &open.claim)
    }

    /// How many more claims the replica may make. It has at most one more stream on trial than it has proven to lead, so a replica that
    /// cannot lead disturbs only one.
    fn room(&mut self, view: &View, id: &str, now: Instant) -> usize {
        let led: usize = view.unit(id).map(|note| note.leads.len()).sum();
        let open: usize = view.unit(id).map(|note| note.claims.len()).sum();
        self.loads.push_back((now, led));
        while self.loads.get(1).is_some_and(|&(at, _)| now - at >= PROOF) {
            self.loads.pop_front();
        }
        let proven = self.loads.iter().map(|&(_, led)| led).min().unwrap_or(0);
        (2 * proven + 1)
            .saturating_sub(led)
            .min(OPEN_MAX)
            .saturating_sub(open)
    }

    /// A transfer has brought the stream here.
    pub(super) fn keep(&mut self, stream: Key, now: Instant) {
        self.kept.insert(stream, now);
    }

    fn end_decided(&mut self, view: &View, own: &Note, now: Instant) {
        self.won.retain(|_, at| now - *at < TRIAL);
        let mut has_failed = false;
        self.open.retain(|&stream, open| {
            if own.leads.contains_key(&stream) {
                self.won.insert(stream, now);
                return false;
            }
            let is_outbid = view.claim(stream).is_some_and(|claim| *claim != open.claim);
            let giver = view.note(&open.giver).filter(|giver| giver.has_streams());
            let Some(giver) = giver.filter(|_| own.has(stream) && !is_outbid) else {
                return false;
            };
            if giver.leads.get(&stream) != Some(&open.claim.token) {
                has_failed |= now - *open.given_up.get_or_insert(now) >= ARRIVAL;
            }
            true
        });
        if has_failed {
            self.fail(0, now);
        }
    }

    /// A leadership of this replica has ended, although no claim asked for that.
    pub(super) fn work_ended(&mut self, stream: Key, now: Instant) {
        if self.open.contains_key(&stream) || self.won.contains_key(&stream) {
            self.fail(0, now);
        }
    }

    /// Starts a backoff. `inherited` are the failures of a process that has crashed in this place.
    pub(super) fn fail(&mut self, inherited: u32, now: Instant) {
        if self.is_in_backoff(now) {
            return;
        }
        self.failures = self
            .failures
            .max(self.failures_of_host)
            .max(inherited)
            .saturating_add(1);
        let backoff = BACKOFF.saturating_mul(2_u32.saturating_pow(self.failures - 1));
        self.backoff_until = Some(now + backoff.min(BACKOFF_MAX));
        self.open.clear();
    }

    fn is_in_backoff(&mut self, now: Instant) -> bool {
        if self
            .backoff_until
            .take_if(|until| now > *until + BACKOFF_MAX)
            .is_some()
        {
            self.failures = 0;
        }
        self.backoff_until.is_some_and(|until| now < until)
    }
}
