//! Decides when a replica claims streams, and when it stops trying. Nothing here does I/O or reads a clock.

use std::{collections::BTreeMap, time::Duration};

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
/// The time in reserve after one failure. It doubles with each further one.
const RESERVE: Duration = Duration::from_secs(60);
const RESERVE_MAX: Duration = Duration::from_secs(600);

#[derive(Default)]
pub(super) struct Claims {
    open: BTreeMap<Key, Open>,
    /// When each claimed stream arrived, during its trial.
    won: BTreeMap<Key, Instant>,
    failures: u32,
    reserve_until: Option<Instant>,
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
        own.reserve = self.is_in_reserve(now);
        own.failures = self.failures;
        // Otherwise it would overlook the streams that it has just taken over.
        let is_current = view.note(&own.id).is_some_and(|shown| shown.leads == own.leads);
        if is_settled && is_current && !own.reserve {
            // It starts with one claim, so a replica that cannot lead disturbs only one stream.
            let room = OPEN_MAX.min(own.leads.len() + 1).saturating_sub(self.open.len());
            for (claim, giver) in view.moves(&own.id, room) {
                let open = Open {
                    claim,
                    giver: giver.to_owned(),
                    given_up: None,
                };
                self.open.entry(open.claim.stream).or_insert(open);
            }
        }
        own.claims = self.open.values().map(|open| open.claim.clone()).collect();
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

    /// Goes into reserve. `inherited` are the failures of a process that has crashed in this place.
    pub(super) fn fail(&mut self, inherited: u32, now: Instant) {
        if self.is_in_reserve(now) {
            return;
        }
        self.failures = self.failures.max(inherited).saturating_add(1);
        let reserve = RESERVE.saturating_mul(2_u32.saturating_pow(self.failures - 1));
        self.reserve_until = Some(now + reserve.min(RESERVE_MAX));
        self.open.clear();
    }

    fn is_in_reserve(&mut self, now: Instant) -> bool {
        if self
            .reserve_until
            .take_if(|until| now > *until + RESERVE_MAX)
            .is_some()
        {
            self.failures = 0;
        }
        self.reserve_until.is_some_and(|until| now < until)
    }
}
