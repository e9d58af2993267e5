//! Reads the notes of a store, and writes one note into a slot of its own.

use std::{collections::BTreeMap, sync::Arc, time::Duration};

use tokio::time::Instant;

use super::note::{CLAIMS_MARKER, Claim, Note, claims_in};
use crate::{
    lock::{Backend, LockError, NOTE_LIFE, NOTE_MEMORY, REPLICAS_MAX, StoredNote},
    support::{log::log, telemetry::ELECTION},
};

/// How often a note is written if it does not change.
const HEARTBEAT: Duration = Duration::from_secs(5);
/// Each read overlaps the last one, because a write may become visible later than its time says.
const OVERLAP: Duration = Duration::from_secs(2);
/// How often a leader that does not spread polls for claims. This does not depend on the TTL, which may exceed a command's timeout.
pub(super) const CLAIM_CHECK: Duration = Duration::from_secs(5);
/// Commands have more slots than replicas, so that a pause still works when replicas have taken all of theirs.
const COMMAND_SLOTS: u32 = REPLICAS_MAX + 100;
/// How long a replica that has found no slot acts like one that does not spread.
const FULL_PAUSE: Duration = Duration::from_secs(60);
/// The maximum number of slots that one write tries.
const TRIES: usize = 16;

pub(super) struct Board {
    store: Arc<dyn Backend>,
    slots: BTreeMap<u32, Slot>,
    last_read: Option<Instant>,
    /// When the server last said that nobody claims a stream of this replica.
    last_unclaimed: Option<Instant>,
    /// Set while a replica backs off because all slots were in use.
    full_until: Option<Instant>,
    own_slot: Option<u32>,
    /// The last note that was written, and when.
    written: Option<(Note, Instant)>,
    has_warned: bool,
}

struct Slot {
    stored: StoredNote,
    read: Instant,
    /// `None` if the text cannot be parsed.
    note: Option<Arc<Note>>,
}

impl Slot {
    fn age(&self) -> Duration {
        self.stored.age + self.read.elapsed()
    }
}

impl Board {
    pub(super) fn new(store: Arc<dyn Backend>) -> Self {
        Self {
            store,
            slots: BTreeMap::new(),
            last_read: None,
            last_unclaimed: None,
            full_until: None,
            own_slot: None,
            written: None,
            has_warned: false,
        }
    }

    pub(super) async fn read(&mut self) -> Result<(), LockError> {
        let began = Instant::now();
        let max_age = self.last_read.map_or(NOTE_MEMORY, |last| began - last + OVERLAP);
        for stored in self.store.read_notes(max_age).await? {
            let note = match self.slots.remove(&stored.slot) {
                Some(known) if known.stored.text == stored.text => known.note,
                _ => self.parse(&stored),
            };
            let read = Instant::now();
            self.slots.insert(stored.slot, Slot { stored, read, note });
        }
        self.slots.retain(|_, slot| slot.age() <= NOTE_MEMORY);
        self.last_read = Some(began);
        Ok(())
    }

    /// Reads the notes if a replica without a slot needs them: to find a slot, or because one of its streams is claimed.
    pub(super) async fn read_if_needed(&mut self, own: &Note, spreads: bool) -> Result<(), LockError> {
        self.full_until.take_if(|until| Instant::now() >= *until);
        if own.has_streams() && ((spreads && !self.is_full()) || self.may_be_claimed(own).await?) {
            self.read().await?;
        }
        Ok(())
    }

    async fn may_be_claimed(&mut self, own: &Note) -> Result<bool, LockError> {
        let is_ours = |claim: &Claim| own.has(claim.stream);
        // Only a read shows that a claim was withdrawn.
        if self.live().iter().flat_map(|note| &note.claims).any(is_ours) {
            return Ok(true);
        }
        // A standby polls on every call, because it must know of a claim before the leader stops.
        let began = Instant::now();
        if own.stands_by.is_empty() && self.last_unclaimed.is_some_and(|at| began - at < CLAIM_CHECK) {
            return Ok(false);
        }
        let ends = self.store.read_note_ends(CLAIMS_MARKER).await?;
        let may_be = ends.is_none_or(|ends| ends.iter().any(|end| claims_in(end).iter().any(is_ours)));
        self.last_unclaimed = (!may_be).then_some(began);
        Ok(may_be)
    }

    fn parse(&mut self, stored: &StoredNote) -> Option<Arc<Note>> {
        let error = match Note::parse(&stored.text) {
            Ok(note) => return Some(Arc::new(note)),
            Err(error) => error,
        };
        if !std::mem::replace(&mut self.has_warned, true) {
            let slot = stored.slot;
            log!(warn, target: ELECTION, error, "ignoring the note of replica {slot}, which cannot be read");
        }
        None
    }

    /// The unexpired notes. If reads keep failing, all notes soon expire.
    pub(super) fn live(&self) -> Vec<Arc<Note>> {
        live_notes(
            self.slots
                .values()
                .filter_map(|slot| Some((slot.note.clone()?, slot.age()))),
        )
    }

    /// The expired note of a crashed process that had the same name as `own`, and at least one of its streams.
    pub(super) fn crashed_predecessor(&self, own: &Note) -> Option<&Note> {
        let dead = self.slots.values().filter(|slot| slot.age() >= NOTE_LIFE);
        dead.filter_map(|slot| slot.note.as_deref())
            .filter(|note| note.name == own.name && note.id != own.id)
            .filter(|note| note.streams().any(|stream| own.has(stream)))
            .max_by_key(|note| note.started)
    }

    /// Whether this replica has found all slots in use.
    pub(super) fn is_full(&self) -> bool {
        self.full_until.is_some()
    }

    /// Whether others may still see streams or claims of this writer.
    pub(super) fn is_shown(&self) -> bool {
        self.own_slot.is_some()
    }

    /// Writes the note if it has changed, or if a heartbeat is due. An empty note is written only to withdraw an earlier one.
    pub(super) async fn write(&mut self, note: &Note) -> Result<(), LockError> {
        // A backoff applies to the whole host. So a process in backoff publishes its note even without streams, while it waits to restart.
        let is_empty = !note.has_streams() && note.claims.is_empty() && !note.in_backoff;
        let is_fresh = |(last, at): &(Note, Instant)| last == note && at.elapsed() < HEARTBEAT;
        if (is_empty && !self.is_shown()) || self.is_full() || self.written.as_ref().is_some_and(is_fresh) {
            return Ok(());
        }
        let is_replica = note.has_streams() || note.in_backoff;
        let limit = if is_replica {
            self.store.replicas_max()
        } else {
            COMMAND_SLOTS
        };
        let is_unused = |slot: &u32| {
            self.slots.get(slot).is_none_or(|slot| {
                slot.age() >= NOTE_LIFE || slot.note.as_ref().is_some_and(|last| last.id == note.id)
            })
        };
        let slots: Vec<_> = self
            .own_slot
            .into_iter()
            .chain((0..limit).filter(is_unused))
            .take(TRIES)
            .collect();
        let (text, began) = (note.text(), Instant::now());
        self.written = None;
        for &slot in &slots {
            // Remember the slot before the request, because the write may succeed although its reply is lost.
            self.own_slot = Some(slot);
            if self.store.write_note(slot, &note.id, &text).await? {
                self.own_slot = (!is_empty).then_some(slot);
                self.written = Some((note.clone(), began));
                return Ok(());
            }
        }
        self.own_slot = None;
        if slots.len() == TRIES || !is_replica {
            return Err(LockError::Unknown("found no free place for a note".to_owned()));
        }
        self.full_until = Some(Instant::now() + FULL_PAUSE);
        Err(LockError::ActionRequired(format!(
            "at most {limit} replicas can spread in this store, and each `run` process counts as one. Give each application a name \
             prefix or a store of its own, or lead several streams in one process"
        )))
    }
}

/// Takes notes with their ages, and returns the unexpired ones, sorted by id. If a writer has changed slots, only its newest note is kept.
pub(crate) fn live_notes(notes: impl Iterator<Item = (Arc<Note>, Duration)>) -> Vec<Arc<Note>> {
    let mut live: Vec<_> = notes.filter(|(_, age)| *age < NOTE_LIFE).collect();
    live.sort_by(|(a, a_age), (b, b_age)| (&a.id, a_age).cmp(&(&b.id, b_age)));
    live.dedup_by(|(later, _), (first, _)| later.id == first.id);
    live.into_iter().map(|(note, _)| note).collect()
}

#[cfg(test)]
mod tests {
    use tokio::time::sleep;

    use super::*;
    use crate::{LockService, StreamName, election::simulation::Store};

    #[tokio::test(start_paused = true)]
    async fn without_a_slot_a_replica_waits_and_still_sees_the_claim_of_a_command() {
        let store = Store::new()
            .locks(&StreamName::new("notes").unwrap())
            .notes()
            .unwrap()
            .0;
        let note = |id: &str| Note {
            id: id.to_owned(),
            ..Note::default()
        };
        for slot in 0..REPLICAS_MAX {
            assert!(
                store
                    .write_note(slot, "other", &note("other").text())
                    .await
                    .unwrap()
            );
        }
        let own = Note {
            leads: [(1, 7)].into(),
            ..note("own")
        };
        let pause = Note {
            claims: vec![Claim {
                stream: 1,
                token: 7,
                to: None,
            }],
            ..note("pause")
        };
        let (mut replica, mut command) = (Board::new(store.clone()), Board::new(store));
        replica.read_if_needed(&own, true).await.unwrap();
        let refusal = replica.write(&own).await;
        assert!(
            matches!(refusal, Err(LockError::ActionRequired(_))),
            "{refusal:?}"
        );

        command.read().await.unwrap();
        command.write(&pause).await.unwrap();
        replica.read_if_needed(&own, true).await.unwrap();
        assert!(replica.live().contains(&Arc::new(pause)));
        assert_eq!((replica.write(&own).await, replica.is_shown()), (Ok(()), false));

        sleep(FULL_PAUSE).await;
        replica.read_if_needed(&own, true).await.unwrap();
        assert_eq!((replica.write(&own).await, replica.is_shown()), (Ok(()), true));
    }
}
