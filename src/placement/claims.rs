//! Decides when a replica claims streams, and when it stops trying. Nothing here does I/O or reads a clock.
//!
//! The limits apply to a whole replica. If a host has one process per stream, each process computes them from all notes of that host.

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
/// A claim has also failed if the work ends within this time after the stream has arrived.
const TRIAL: Duration = Duration::from_secs(30);
/// A stream is *proven* once the replica has led it for this long. Each proven stream allows one more claim.
const PROOF: Duration = Duration::from_secs(10);
/// For how long a transferred stream cannot be claimed.
const KEEP: Duration = Duration::from_secs(600);
/// Limits the transferred streams that a note lists, so that the note does not grow too long.
const KEPT_MAX: usize = 1000;
/// The backoff after one failure. It doubles with each further one.
const BACKOFF: Duration = Duration::from_secs(60);
const BACKOFF_MAX: Duration = Duration::from_secs(600);

#[derive(Default)]
pub(super) struct Claims {
    /// For how long the replica must lack its share before it claims.
    pub(super) claim_delay: Duration,
    had_its_share: Option<Instant>,
    /// Samples of how many streams the replica led during the last [`PROOF`].
    loads: VecDeque<(Instant, usize)>,
    open: BTreeMap<Key, Open>,
    /// When each claimed stream arrived. An entry is removed after [`TRIAL`].
    won: BTreeMap<Key, Instant>,
    /// When each transferred stream arrived.
    kept: BTreeMap<Key, Instant>,
    failures: u32,
    /// The highest failure count on this host before the current backoff.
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
    /// Ends the claims that have succeeded or failed, and makes new ones if `is_settled`. Reads the replica's current streams from `own`,
    /// and writes the claims into it.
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
        // Claim only if the imbalance lasts. Otherwise, healthy streams would move whenever a failing stream changes its leader.
        let is_due = is_settled && self.had_its_share.is_none_or(|at| now - at >= self.claim_delay);
        let room = self.room(view, &own.id, now);
        // Claim only if the view has our current note. An older one lacks the streams that we have just claimed or taken over.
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

    /// How many more claims the replica may make. Its open claims and unproven streams may exceed its proven streams by at most one, so a
    /// replica that cannot lead disturbs only one stream.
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

    /// Protects a stream from claims for [`KEEP`], because a transfer has brought it here.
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

    /// Records that a leadership has ended without a claim asking for it. That is a failure if we claimed the stream recently.
    pub(super) fn work_ended(&mut self, stream: Key, now: Instant) {
        if self.open.contains_key(&stream) || self.won.contains_key(&stream) {
            self.fail(0, now);
        }
    }

    /// Starts a backoff, unless one is running. `inherited` is the failure count of a crashed predecessor.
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
        if self.backoff_until.is_some_and(|until| now > until + BACKOFF_MAX) {
            self.backoff_until = None;
            self.failures = 0;
        }
        self.backoff_until.is_some_and(|until| now < until)
    }
}
