//! The parts that this crate's lock services share: [`lock_service!`], and the trait [`Backend`], which extends [`LockService`] for
//! placement and readiness.

use std::{fmt, sync::Arc, time::Duration};

use async_trait::async_trait;
use tokio::sync::watch;

use super::{
    error::LockError,
    service::{LockService, LockState},
    types::{FencingToken, InstanceId, StreamName},
    work::WorkRecord,
};

/// A replica's note expires this long after it was written. Then any replica may take its slot.
pub(crate) const NOTE_LIFE: Duration = Duration::from_secs(15);

/// A note stays readable for this long, so that a restarted process finds the note of its crashed predecessor.
pub(crate) const NOTE_MEMORY: Duration = Duration::from_secs(600);

/// The maximum number of replicas that may spread their streams, in any store.
pub(crate) const REPLICAS_MAX: u32 = 1000;

/// The storage through which replicas tell each other which streams they lead and want. [`LockService::notes`] returns it.
///
/// Only the lock services of this crate can create one.
#[derive(Clone)]
pub struct Notes(pub(crate) Arc<dyn Backend>);

impl fmt::Debug for Notes {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Notes").finish_non_exhaustive()
    }
}

/// The [`Backend`] behind `locks`. `None` for a user's own service, unless it passes on the [`Notes`] of one that it wraps.
pub(crate) fn backend_of(locks: &dyn LockService) -> Option<Arc<dyn Backend>> {
    locks.notes().map(|notes| notes.0)
}

#[derive(Debug, Clone)]
pub(crate) struct StoredNote {
    pub(crate) slot: u32,
    /// The time since the note was written, by the store's clock.
    pub(crate) age: Duration,
    pub(crate) text: Arc<str>,
}

/// A lock service of this crate. It has numbered slots for the notes of replicas, and answers the questions of placement about a lock.
/// Each call returns after a limited time.
///
/// A replica takes a slot that is not in use. Slots are never deleted, because workers on Kubernetes have no permission for that.
#[async_trait]
pub(crate) trait Backend: LockService {
    /// The notes that are no older than `max_age`. This changes nothing in the store.
    async fn read_notes(&self, max_age: Duration) -> Result<Vec<StoredNote>, LockError>;

    /// For each unexpired note that contains the marker, returns the text from the marker on. A replica uses this to find out whether it
    /// needs to read the whole notes. Returns `None` if reading the whole notes needs no request to a server.
    async fn read_note_ends(&self, _marker: &str) -> Result<Option<Vec<String>>, LockError> {
        Ok(None)
    }

    /// The maximum number of replicas that may spread. Each reads the notes of all others, so the store's load grows quadratically.
    fn replicas_max(&self) -> u32 {
        REPLICAS_MAX
    }

    /// How long a standby in another process may need to notice a release. `None` if it learns of that as soon as the holder does.
    fn release_delay(&self) -> Option<Duration> {
        None
    }

    /// The newest token at which a standby has seen that another process took the lock again, instead of leaving it free. Only stores
    /// with a [`release_delay`](Self::release_delay) record it.
    async fn awaited_token(&self, _stream: &StreamName) -> Result<Option<FencingToken>, LockError> {
        Ok(None)
    }

    /// Writes a note in one step, unless another writer has used the slot within [`NOTE_LIFE`]. Returns whether it did.
    async fn write_note(&self, slot: u32, writer: &str, text: &str) -> Result<bool, LockError>;

    /// Notifies of changed notes, if the store can do that. Otherwise the channel is closed.
    fn note_changes(&self) -> watch::Receiver<()> {
        watch::channel(()).1
    }

    /// The time since which the standbys' watch has been unable to reach the store. If the store has no such watch, the channel is closed.
    fn watch_down_since(&self) -> watch::Receiver<Option<tokio::time::Instant>> {
        watch::channel(None).1
    }

    /// Whether the instance should try to acquire the lock. Also true if the store fails, so that the attempt shows the caller the error.
    async fn looks_free(&self, stream: &StreamName, _instance: &InstanceId) -> bool {
        !matches!(self.lock_state(stream).await, Ok(Some(_)))
    }

    /// Calls the function with the lock's holder, now and after each change that the standbys' watch reports. It never completes, unless the
    /// store has no such watch: then it returns at once.
    async fn watch_holder(&self, _stream: &StreamName, _tell: &(dyn for<'a> Fn(Option<&'a str>) + Sync)) {}

    /// Whether the store has a trace of the stream's lock.
    async fn has_stream(&self, stream: &StreamName) -> Result<bool, LockError> {
        Ok(self.record(stream).await?.is_some())
    }

    /// Whether the store can tell which permissions are missing before a request needs them.
    fn can_check_permissions(&self) -> bool {
        false
    }

    /// Fails with [`LockError::ActionRequired`] if the store says that this process may not lead the stream, and with
    /// [`LockError::Unknown`] if it is worth asking again. Without a stream, it asks whether the process may lead any.
    async fn check_permissions(&self, _stream: Option<&StreamName>) -> Result<(), LockError> {
        Ok(())
    }

    /// Like [`LockService::record`], with the holder's record of its work. `None` also if the holder reports nothing.
    async fn record_with_work(
        &self,
        stream: &StreamName,
    ) -> Result<Option<(LockState, WorkRecord)>, LockError>;

    /// The lock's record, if its holder has said that only a minimum hold is left.
    async fn minimum_hold(&self, stream: &StreamName) -> Result<Option<LockState>, LockError> {
        let record = self.record_with_work(stream).await?;
        Ok(record.and_then(|(state, work)| work.minimum_hold.then_some(state)))
    }
}

/// Implements the remaining methods of [`LockService`] for a [`Backend`] that makes all its changes in `lock_request`.
///
/// A blanket implementation would do the same, but the public documentation would then no longer show that a store is a `LockService`.
macro_rules! lock_service {
    (impl LockService for $backend:ty { $($own:tt)* }) => {
        #[async_trait::async_trait]
        impl LockService for $backend {
            $($own)*

            async fn try_acquire(&self, stream: &StreamName, instance: &InstanceId, ttl: Ttl) -> Result<Grant, LockError> {
                let request = LockRequest::new(Operation::Acquire, stream, instance, ttl);
                $crate::lock::granted($crate::lock::send(self, request).await)
            }

            async fn renew(&self, stream: &StreamName, instance: &InstanceId, ttl: Ttl) -> Result<Grant, LockError> {
                let request = LockRequest::new(Operation::Renew, stream, instance, ttl);
                $crate::lock::granted($crate::lock::send(self, request).await)
            }

            async fn release(&self, stream: &StreamName, instance: &InstanceId) -> Result<(), LockError> {
                let request = LockRequest::new(Operation::Release, stream, instance, Ttl::DEFAULT);
                $crate::lock::send(self, request).await.map(drop)
            }

            fn notes(&self) -> Option<$crate::lock::Notes> {
                Some($crate::lock::Notes(Arc::new(self.clone())))
            }
        }
    };
}
pub(crate) use lock_service;
