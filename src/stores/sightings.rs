//! Remembers the leaders that this process has seen at work, in case the store loses its data. Their locks then look free, but they only
//! learn of that at their next renewal.
//!
//! A release leaves its token behind, and an expiry leaves the last write. So a store that shows less than we have seen has lost data.

use std::{collections::HashMap, mem, sync::Mutex, time::Duration};

use super::{StoredLock, held};
use crate::{
    lock::{Clock, LockError, LockRequest, LockState, Moment, Phase, SystemClock},
    support::{log::log, mutex::lock, telemetry::LOCK},
};

/// The fields `sent` and `validUntil` of a lock: the grant of its last write, in microseconds on the holder's clock.
pub(super) type LastWrite = (i64, i64);

struct Sighting {
    leader: LockState,
    /// The token, and when the last write was sent. Later states of the lock have a higher version.
    version: (i64, i64),
    /// A whole TTL after the sighting, because the leader may have renewed its lock just after it.
    until: Moment,
    /// Whether the store has shown less than this sighting since.
    is_lost: bool,
    is_logged: bool,
}

/// The last sighting for each stream name.
#[derive(Default)]
pub(super) struct Sightings(Mutex<HashMap<String, Sighting>>);

impl Sightings {
    /// Learns of a lock that nobody has released.
    pub(super) fn see(&self, stream: &str, stored: &StoredLock, (sent, valid_until): LastWrite) {
        let state = &stored.state;
        let version = state.token.map(|token| (token.get(), sent));
        let phase = Phase::of(&state.holder, stored.work.as_ref(), None);
        match version {
            Some(version) if state.expired => self.forget_unless_lost(stream, version),
            Some(version) if matches!(phase, Phase::Working { .. }) => {
                // No store keeps the TTL, but a grant lasts for 19/21 of it.
                let share = Duration::from_micros(valid_until.saturating_sub(sent).try_into().unwrap_or(0));
                let (now, mut sightings) = (SystemClock.now(), lock(&self.0));
                // Clean up only before the map would grow, so that an insertion takes constant time on average.
                if sightings.len() == sightings.capacity() {
                    sightings.retain(|_, seen| now < seen.until);
                }
                let sighting = Sighting {
                    leader: state.clone(),
                    version,
                    until: now + share / 19 * 21,
                    is_lost: false,
                    is_logged: false,
                };
                sightings.insert(stream.to_owned(), sighting);
            }
            // A hold or a pause does no work. A holder without a token has not begun, or is not ours.
            _ => self.forget(stream),
        }
    }

    /// Learns that the stream has no lock, and which token the store gave out last. That is 0 if it knows of none.
    pub(super) fn see_free(&self, stream: &str, last_token: i64) {
        self.forget_unless_lost(stream, (last_token, i64::MAX));
    }

    /// Learns of a release by this process.
    pub(super) fn see_own_release(&self, request: &LockRequest<'_>) {
        if !request.work_may_run {
            self.see_release(request.stream.as_str(), request.instance.as_str());
        }
    }

    /// Learns that `instance` has stopped its work.
    pub(super) fn see_release(&self, stream: &str, instance: &str) {
        self.forget_if(stream, |seen| seen.leader.holder == instance);
    }

    pub(super) fn forget(&self, stream: &str) {
        self.forget_if(stream, |_| true);
    }

    fn forget_unless_lost(&self, stream: &str, stored_version: (i64, i64)) {
        self.forget_if(stream, |seen| {
            seen.is_lost = stored_version < seen.version;
            !seen.is_lost
        });
    }

    fn forget_if(&self, stream: &str, is_over: impl FnOnce(&mut Sighting) -> bool) {
        let mut sightings = lock(&self.0);
        if sightings.get_mut(stream).is_some_and(is_over) {
            sightings.remove(stream);
        }
    }

    /// Refuses an acquisition while the last sighting shows another leader. Before you pass that on, read the lock, and check again.
    pub(super) fn check(&self, request: &LockRequest<'_>) -> Result<(), LockError> {
        let (now, mut sightings) = (SystemClock.now(), lock(&self.0));
        let Some(seen) = sightings
            .get_mut(request.stream.as_str())
            .filter(|seen| seen.leader.holder != request.instance.as_str() && now < seen.until)
        else {
            return Ok(());
        };
        if seen.is_lost && !mem::replace(&mut seen.is_logged, true) {
            let (stream, left) = (request.stream.clone(), seen.until.since(now));
            log!(warn, target: LOCK, %stream, "the store has lost the lock of {stream}, whose leader may still work. This process waits for up to {left:.0?}");
        }
        Err(held(seen.leader.clone()))
    }
}
