//! Implements [`Backend`] on Leases, which mainly means storing *notes*: the short-lived messages through which replicas coordinate
//! placement. Each note is an annotation of the Lease `[PREFIX.]leasewarden.replica.N`, where `N` is its *slot*.
//!
//! A watch delivers these Leases, so reading the notes costs no request.

use std::{
    collections::HashMap,
    sync::Arc,
    time::{Duration, SystemTime},
};

use async_trait::async_trait;
use tokio::{sync::watch, time::timeout};

use super::{
    api::Api,
    name::{Naming, note_lease_name, note_slot},
    protocol::{
        time,
        wire::{Lease, NOTE},
    },
    service::LeaseLockService,
};
use crate::lock::{
    Backend, Clock, InstanceId, LockError, LockService, LockState, Moment, NOTE_LIFE, Phase, StoredNote,
    StreamName, WorkRecord,
};

const REQUEST_TIMEOUT: Duration = Duration::from_secs(5);
/// How long to wait for the first list, which may have thousands of Leases.
const LIST_TIMEOUT: Duration = Duration::from_secs(30);

pub(super) struct NoteLeases {
    naming: Naming,
    clock: Arc<dyn Clock>,
    seen: watch::Sender<Seen>,
    changes: watch::Sender<()>,
}

#[derive(Default)]
struct Seen {
    /// The result of the list, or `None` before its first reply. The error is the message of a 403.
    listed: Option<Result<(), String>>,
    slots: HashMap<u32, Slot>,
}

struct Slot {
    /// The Lease without the note's annotation, which is in `text`.
    lease: Lease,
    text: Arc<str>,
    /// The note's age at the moment `since`.
    age: Duration,
    since: Moment,
}

impl Slot {
    fn age(&self, now: Moment) -> Duration {
        self.age.saturating_add(now.since(self.since))
    }
}

impl NoteLeases {
    pub(super) fn new(naming: Naming, clock: Arc<dyn Clock>) -> Self {
        Self {
            naming,
            clock,
            seen: watch::Sender::default(),
            changes: watch::Sender::default(),
        }
    }

    /// Remembers the Lease if it is one of our notes. `is_new` says that the note has only just been written.
    pub(super) fn learn(&self, lease: &Lease, is_new: bool) {
        let Some(slot) = note_slot(self.naming.prefix(), &lease.metadata.name) else {
            return;
        };
        // Clock skew does little harm here: a note seems too old only until its next write, or too young for at most `NOTE_LIFE`.
        let now = lease.date.unwrap_or_else(|| self.clock.wall());
        let written = lease.metadata.written.or(lease.renew_time());
        let age = match now.duration_since(written.unwrap_or(SystemTime::UNIX_EPOCH)) {
            Ok(age) if !is_new => age,
            _ => Duration::ZERO,
        };
        let mut lease = lease.clone();
        let text = lease.metadata.annotations.others.remove(NOTE).unwrap_or_default();
        let new = Slot {
            lease,
            text: text.as_str().unwrap_or_default().into(),
            age,
            since: self.clock.now(),
        };
        self.seen.send_modify(|seen| match seen.slots.get_mut(&slot) {
            Some(known)
                if known.lease.metadata.uid == new.lease.metadata.uid
                    && known.lease.version() >= new.lease.version() => {}
            // An edit of other metadata must not reset the note's age.
            Some(known) if known.lease.spec == new.lease.spec && known.text == new.text => {
                known.lease = new.lease;
            }
            _ => drop(seen.slots.insert(slot, new)),
        });
        self.changes.send_replace(());
    }

    /// Learns whether the watch is permitted.
    pub(super) fn listed(&self, result: Result<(), String>) {
        self.seen.send_modify(|seen| seen.listed = Some(result));
    }

    /// Completes when a list has succeeded.
    pub(super) async fn permitted(&self) {
        let mut seen = self.seen.subscribe();
        drop(seen.wait_for(|seen| seen.listed == Some(Ok(()))).await);
    }

    async fn write(&self, api: &Api, slot: u32, writer: &str, text: &str) -> Result<bool, LockError> {
        let name = note_lease_name(self.naming.prefix(), slot);
        if api.retry_after.end(&name).is_some() {
            return Err(LockError::Unknown(
                "the API server has asked for a pause".to_owned(),
            ));
        }
        // After a conflict, retry once with the current resourceVersion.
        for _ in 0..2 {
            let mut lease = match self.seen.borrow().slots.get(&slot) {
                Some(seen) if seen.lease.holder() != writer && seen.age(self.clock.now()) < NOTE_LIFE => {
                    return Ok(false);
                }
                seen => seen.map_or_default(|seen| seen.lease.clone()),
            };
            lease.metadata.name.clone_from(&name);
            lease
                .metadata
                .annotations
                .others
                .insert(NOTE.to_owned(), text.into());
            lease.label_as_note();
            lease.spec.holder_identity = Some(writer.to_owned());
            lease.spec.lease_duration_seconds = NOTE_LIFE.as_secs().try_into().ok();
            lease.spec.renew_time = time::micro_time(self.clock.wall());
            let written = match lease.metadata.resource_version {
                Some(_) => api.update(&lease, REQUEST_TIMEOUT).await?,
                None => api.create(&lease, REQUEST_TIMEOUT).await?,
            };
            if let Some(written) = written {
                self.learn(&written, true);
                return Ok(true);
            }
            // Forget the cached Lease before reading it again, because after a restore of etcd, the current version may be the lower one.
            self.seen.send_modify(|seen| drop(seen.slots.remove(&slot)));
            if let Some(present) = api.get(&name, REQUEST_TIMEOUT).await? {
                self.learn(&present, false);
            }
        }
        Err(LockError::Unknown(format!(
            "Lease {name} changed each time before this process could write it"
        )))
    }
}

#[async_trait]
impl Backend for LeaseLockService {
    async fn read_notes(&self, max_age: Duration) -> Result<Vec<StoredNote>, LockError> {
        let mut seen = self.notes.seen.subscribe();
        let Ok(Ok(seen)) = timeout(LIST_TIMEOUT, seen.wait_for(|seen| seen.listed.is_some())).await else {
            return Err(LockError::Unknown(
                "the API server has not listed the Leases".to_owned(),
            ));
        };
        if let Some(Err(message)) = &seen.listed {
            return Err(LockError::ActionRequired(format!(
                "missing permission: list and watch all leases.coordination.k8s.io of the namespace ({message})"
            )));
        }
        let notes = seen.slots.iter().map(|(&slot, seen)| StoredNote {
            slot,
            age: seen.age(self.clock.now()),
            text: Arc::clone(&seen.text),
        });
        Ok(notes.filter(|note| note.age <= max_age).collect())
    }

    async fn write_note(&self, slot: u32, writer: &str, text: &str) -> Result<bool, LockError> {
        let service = self.clone();
        let writer = writer.to_owned();
        let text = text.to_owned();
        self.spawn(async move { service.notes.write(&service.api, slot, &writer, &text).await })
            .await
    }

    fn note_changes(&self) -> watch::Receiver<()> {
        self.notes.changes.subscribe()
    }

    fn watch_down_since(&self) -> watch::Receiver<Option<tokio::time::Instant>> {
        self.named_watches.down_since.subscribe()
    }

    /// Sends no request, because all standbys ask this at the moment of a hand-over.
    async fn looks_free(&self, stream: &StreamName, instance: &InstanceId) -> bool {
        let stream = self.stream(stream);
        let known = stream.known();
        !known.is_watched() || known.recheck_at(instance, false) <= self.clock.now()
    }

    async fn watch_holder(&self, name: &StreamName, tell: &(dyn for<'a> Fn(Option<&'a str>) + Sync)) {
        let stream = self.stream(name);
        loop {
            let changed = stream.changes.notified();
            let expires = {
                let known = stream.known();
                let holder = known.lease.as_ref().and_then(Lease::holder_who_may_act);
                let holder = holder.filter(|_| self.clock.now() < known.expires());
                tell(holder);
                holder.map_or(Moment::NEVER, |_| known.expires())
            };
            tokio::select! {
                () = changed => {}
                () = self.clock.sleep_until(expires) => {}
            }
        }
    }

    async fn has_stream(&self, name: &StreamName) -> Result<bool, LockError> {
        let stream = self.stream(name);
        self.record(name).await?;
        Ok(stream.known().lease.is_some())
    }

    fn can_check_permissions(&self) -> bool {
        true
    }

    async fn check_permissions(&self, stream: Option<&StreamName>) -> Result<(), LockError> {
        self.review(stream).await
    }

    async fn record_with_work(
        &self,
        name: &StreamName,
    ) -> Result<Option<(LockState, WorkRecord)>, LockError> {
        let stream = self.stream(name);
        self.record(name).await?;
        // The watch may have brought a newer version since the read, so take the holder and its work from the same one.
        let known = stream.known();
        let state = known.state(self.clock.now(), self.clock.wall(), None);
        Ok(state.zip(known.lease.as_ref().and_then(Lease::work).cloned()))
    }

    /// Sends no request, because the caller has just read the lock.
    async fn minimum_hold(&self, name: &StreamName) -> Result<Option<LockState>, LockError> {
        let stream = self.stream(name);
        let known = stream.known();
        let work = known.lease.as_ref().and_then(Lease::work);
        let state = known.state(self.clock.now(), self.clock.wall(), None);
        Ok(state.filter(|state| Phase::of(&state.holder, work, None).is_flagged_hold()))
    }
}
