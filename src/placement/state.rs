//! The streams of one replica, and what the notes ask of them. Nothing here does I/O or reads a clock.

use std::{collections::BTreeMap, sync::Arc, time::Duration};

use tokio::time::Instant;

use super::{
    claims::Claims,
    note::{Claim, Key, Note},
    view::View,
};
use crate::lock::{NOTE_LIFE, StreamName};

/// How long other standbys let the next in line try first. They never wait longer, because that replica may be broken.
const HEAD_START: Duration = Duration::from_secs(1);
/// The head start after a claim. A store without notifications takes up to a second to tell the claimant of the release.
const CLAIMANT_HEAD_START: Duration = Duration::from_secs(3);
/// A leader stops only for a claim that it has seen for this long. By then, the standbys have read it too.
pub(super) const NOTICE: Duration = Duration::from_secs(2);

/// How long another note with our name and stream must be seen before we warn. By then, a crashed predecessor's note has expired.
const NAMESAKE: Duration = NOTE_LIFE.saturating_add(Duration::from_secs(5));

/// Asks the work of a leadership to stop.
pub(super) type Mover = Box<dyn FnOnce() + Send>;

#[derive(Default)]
pub(super) struct ReplicaState {
    /// The note without streams and claims.
    pub(super) identity: Note,
    /// The earliest time at which this replica may ask a leader for a stream. `None` if it does not spread streams over replicas.
    pub(super) settled_at: Option<Instant>,
    pub(super) view: Arc<View>,
    pub(super) claims: Claims,
    /// `serve` may have several attempts to lead the same stream.
    pub(super) attempts: BTreeMap<u64, Attempt>,
    pub(super) next_attempt: u64,
    /// The claims on our leaderships, and when each was first seen. They stay until the claim ends.
    noticed: BTreeMap<Key, (Claim, Instant)>,
    /// The id of a note with our name and stream, and when it was first seen.
    namesake: Option<(String, Instant)>,
    has_reported_namesake: bool,
}

pub(super) struct Attempt {
    pub(super) stream: StreamName,
    pub(super) key: Key,
    /// Whether this is a job or a plain lock.
    pub(super) is_finite: bool,
    /// `None` for a standby.
    pub(super) token: Option<i64>,
    /// The callback that stops the work. `None` for a standby, and after a claim has triggered it.
    pub(super) stop: Option<Mover>,
}

impl ReplicaState {
    /// Our note, without claims. It omits jobs and plain locks, so that no replica claims or counts them.
    pub(super) fn note(&self) -> Note {
        self.note_of(self.attempts.values().filter(|attempt| !attempt.is_finite))
    }

    /// Like [`note`](Self::note), but with all streams, because a command can claim any of them. This note is never written.
    pub(super) fn full_note(&self) -> Note {
        self.note_of(self.attempts.values())
    }

    fn note_of<'a>(&self, attempts: impl Iterator<Item = &'a Attempt>) -> Note {
        let mut note = self.identity.clone();
        for attempt in attempts {
            match attempt.token {
                Some(token) => drop(note.leads.insert(attempt.key, token)),
                None => drop(note.stands_by.insert(attempt.key)),
            }
        }
        note
    }

    pub(super) fn lead(&mut self, attempt: u64, token: i64, stop: Mover, now: Instant) {
        let Some(attempt) = self.attempts.get_mut(&attempt) else {
            return;
        };
        (attempt.token, attempt.stop) = (Some(token), Some(stop));
        // Protect a transferred stream from claims, unless the transfer was meant to move it away from this replica.
        if self.view.is_transferred(attempt.key, &self.identity.id)
            && !self.noticed.contains_key(&attempt.key)
        {
            self.claims.keep(attempt.key, now);
        }
    }

    /// Returns a stream for which another process with this name also competes, at most once. A host needs only one process per stream, so
    /// two hosts probably have the same name.
    pub(super) fn stream_of_namesake(&mut self, now: Instant) -> Option<StreamName> {
        let others = self.view.unit(&self.identity.id);
        let found = others
            .filter(|note| note.id != self.identity.id)
            .find_map(|note| {
                let attempt = self.attempts.values().find(|attempt| note.has(attempt.key))?;
                Some((&note.id, &attempt.stream))
            });
        self.namesake
            .take_if(|(known, _)| found.is_none_or(|(id, _)| id != known));
        let (id, stream) = found?;
        let (_, since) = self.namesake.get_or_insert_with(|| (id.clone(), now));
        (now - *since >= NAMESAKE && !std::mem::replace(&mut self.has_reported_namesake, true))
            .then(|| stream.clone())
    }

    /// How long this replica waits before it tries a free lock, so that another can go first.
    pub(super) fn head_start(&self, stream: Key) -> Duration {
        let (id, view) = (self.identity.id.as_str(), &self.view);
        let claimant = view.claim(stream).and_then(|claim| claim.to.as_deref());
        // A replica whose note does not list the stream is never next in line. It must not wait, or it would always go last.
        let takes_part = view.note(id).is_some_and(|note| note.has(stream));
        if claimant == Some(id) {
            Duration::ZERO
        } else if claimant.is_some() || self.noticed.contains_key(&stream) {
            CLAIMANT_HEAD_START
        } else if takes_part && view.next_in_line(stream).is_some_and(|next| next != id) {
            HEAD_START
        } else {
            Duration::ZERO
        }
    }

    /// The leaderships that must now stop because of a claim. Each is returned only once.
    pub(super) fn due_to_move(&mut self, now: Instant) -> Vec<(StreamName, Mover)> {
        let view = &self.view;
        self.noticed
            .retain(|&stream, (claim, _)| view.claim(stream) == Some(claim));
        let mut due = Vec::new();
        for attempt in self.attempts.values_mut() {
            if let Some(claim) = view.claim(attempt.key)
                && attempt.token == Some(claim.token)
                && now - self.noticed.entry(attempt.key).or_insert((claim.clone(), now)).1 >= NOTICE
                && let Some(stop) = attempt.stop.take()
            {
                due.push((attempt.stream.clone(), stop));
            }
        }
        due
    }
}
