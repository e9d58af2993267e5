//! A lock service in memory, for tests of your own service.

use std::{
    collections::HashMap,
    fmt,
    sync::{Arc, Mutex},
    time::{Duration, SystemTime},
};

use async_trait::async_trait;
use tokio::sync::watch;

use super::{
    backend::{Backend, NOTE_LIFE, StoredNote, lock_service},
    clock::{Clock, Moment, SystemClock, TokioClock},
    error::{LockError, NotHeld},
    request::{LockRequest, Operation},
    service::{Grant, LockService, LockState},
    types::{FencingToken, InstanceId, StreamName, Ttl},
    work::WorkRecord,
};
use crate::support::{mutex::lock, runtime::paused};

/// Keeps locks in memory, so that you can test your service without a cluster. Clones and [`peer`](Self::peer)s share their
/// locks.
///
/// A test can take a lock away, delete it, let it expire (with a [`ManualClock`](super::ManualClock)), and make all requests
/// fail. So you can see what your service does when it loses its leadership.
///
/// With `#[tokio::test(start_paused = true)]`, the locks follow the test's time. Create the service after time is paused, and use `sleep`
/// instead of `advance`, which skips the renewals. To let a lock expire, call [`fail_requests`](Self::fail_requests), and sleep for the TTL.
///
/// ```
/// # use leasewarden::{LeaderElector, StreamName, lock::InMemoryLockService};
/// # #[tokio::main(flavor = "current_thread")]
/// # async fn main() -> Result<(), Box<dyn std::error::Error>> {
/// let locks = InMemoryLockService::new();
/// let leadership = LeaderElector::new(locks.clone()).lead("orders").await?;
///
/// locks.take_over(&StreamName::new("orders")?, "another-pod");
///
/// let lost = leadership.lost().await;
/// assert!(lost.to_string().contains("held by another-pod"));
/// assert!(!leadership.is_valid());
/// # Ok(()) }
/// ```
#[derive(Clone)]
pub struct InMemoryLockService {
    store: Arc<Store>,
    /// The process that this service stands for. A process can only renew its own grants.
    process: u64,
}

struct Store {
    clock: Arc<dyn Clock>,
    locks: Mutex<Locks>,
    changes: watch::Sender<()>,
}

#[derive(Default)]
struct Locks {
    records: HashMap<StreamName, Record>,
    /// Rises with every acquisition, even after a deletion.
    token: i64,
    processes: u64,
    failing: bool,
    /// The writer, the time and the text of each slot.
    notes: HashMap<u32, (String, Moment, Arc<str>)>,
}

struct Record {
    holder: String,
    process: u64,
    grant: Grant,
    acquired_at: SystemTime,
    expires: Moment,
    expires_at: Option<SystemTime>,
    work: Option<WorkRecord>,
}

impl InMemoryLockService {
    /// Creates a service without locks. If your test has paused Tokio's time, it has a [`TokioClock`].
    pub fn new() -> Self {
        match paused() {
            Some(_) => Self::with_clock(TokioClock::new()),
            None => Self::with_clock(SystemClock),
        }
    }

    /// Creates a service whose locks expire by this clock, such as a [`ManualClock`](super::ManualClock).
    pub fn with_clock(clock: impl Clock + 'static) -> Self {
        let store = Store {
            clock: Arc::new(clock),
            locks: Mutex::default(),
            changes: watch::Sender::new(()),
        };
        Self {
            store: Arc::new(store),
            process: 0,
        }
    }

    /// Creates a service that shares these locks, but stands for another process. Use it to let several replicas compete.
    #[must_use]
    pub fn peer(&self) -> Self {
        let mut locks = lock(&self.store.locks);
        locks.processes += 1;
        Self {
            store: Arc::clone(&self.store),
            process: locks.processes,
        }
    }

    /// Gives the lock to `holder` for an hour, whoever holds it now.
    pub fn take_over(&self, stream: &StreamName, holder: &str) {
        let hour = Ttl::from_secs(3600).unwrap_or_default();
        self.change(|locks| locks.acquire(stream, holder, hour, u64::MAX, &*self.store.clock));
    }

    /// Deletes the lock's record, whoever holds it.
    pub fn delete(&self, stream: &StreamName) {
        self.change(|locks| locks.records.remove(stream));
    }

    /// Makes every request fail with [`LockError::Unknown`] from now on, as if the API server was down. `false` ends that.
    pub fn fail_requests(&self, failing: bool) {
        self.change(|locks| locks.failing = failing);
    }

    fn answer(&self, locks: &mut Locks, request: &LockRequest<'_>) -> Result<Option<Grant>, LockError> {
        use Operation::{Acquire, Release, Renew};
        let (stream, holder, ttl) = (request.stream, request.instance.as_str(), request.ttl);
        let (clock, process, replaces) = (&*self.store.clock, self.process, request.replaces);
        locks.check()?;
        match (request.operation, locks.records.get_mut(stream)) {
            (Release, record) => {
                if record.is_some_and(|record| record.holder == holder) {
                    locks.records.remove(stream);
                }
                return Ok(None);
            }
            (Acquire, Some(record)) if replaces.is_some() && record.grant.token == replaces => {}
            (_, Some(record)) if record.holder == holder && record.continues(process, clock.now()) => {
                return Ok(Some(record.renew(ttl, clock)));
            }
            (Acquire, Some(record)) if record.holder != holder && clock.now() < record.expires => {
                return Err(record.held());
            }
            (Renew, None) => return Err(LockError::NotHeld(NotHeld::Released)),
            (Renew, Some(record)) if record.holder != holder => return Err(record.held()),
            (Renew, Some(record)) if record.process == process || clock.now() >= record.expires => {
                return Err(LockError::NotHeld(NotHeld::Expired));
            }
            // A renewal gets here if another process acquired the lock under this id.
            _ => {}
        }
        Ok(Some(locks.acquire(stream, holder, ttl, process, clock)))
    }

    fn change<T>(&self, change: impl FnOnce(&mut Locks) -> T) -> T {
        let answer = change(&mut lock(&self.store.locks));
        self.store.changes.send_replace(());
        answer
    }
}

impl Locks {
    fn check(&self) -> Result<(), LockError> {
        if self.failing {
            Err(LockError::Unknown("requests fail, as the test asked".to_owned()))
        } else {
            Ok(())
        }
    }

    fn acquire(
        &mut self,
        stream: &StreamName,
        holder: &str,
        ttl: Ttl,
        process: u64,
        clock: &dyn Clock,
    ) -> Grant {
        self.token += 1;
        let grant = Grant::new(clock.now(), ttl, FencingToken::new(self.token));
        let record = Record {
            holder: holder.to_owned(),
            process,
            grant: grant.clone(),
            acquired_at: clock.wall(),
            expires: clock.now() + ttl.as_duration(),
            expires_at: clock.wall().checked_add(ttl.as_duration()),
            work: None,
        };
        self.records.insert(stream.clone(), record);
        grant
    }
}

impl Record {
    fn renew(&mut self, ttl: Ttl, clock: &dyn Clock) -> Grant {
        self.grant = Grant::new(clock.now(), ttl, self.grant.token);
        self.expires = clock.now() + ttl.as_duration();
        self.expires_at = clock.wall().checked_add(ttl.as_duration());
        self.grant.clone()
    }

    /// Whether this process may keep its token. A grant that has ended never becomes valid again.
    fn continues(&self, process: u64, now: Moment) -> bool {
        self.process == process && now < self.grant.valid_until
    }

    fn state(&self, now: Moment) -> LockState {
        LockState {
            holder: self.holder.clone(),
            acquired_at: Some(self.acquired_at),
            expires_at: self.expires_at,
            token: self.grant.token,
            expired: now >= self.expires,
        }
    }

    fn held(&self) -> LockError {
        LockError::Held {
            holder: self.holder.clone(),
            acquired_at: Some(self.acquired_at),
            expires_at: self.expires_at,
        }
    }
}

lock_service!(
    impl LockService for InMemoryLockService {
        async fn lock_request(&self, request: LockRequest<'_>) -> Result<Option<Grant>, LockError> {
            self.change(|locks| {
                let grant = self.answer(locks, &request)?;
                if let Some(record) = grant.as_ref().and(locks.records.get_mut(request.stream)) {
                    record.work = WorkRecord::next(record.work.as_ref(), request.report.as_ref());
                }
                Ok(grant)
            })
        }

        async fn record(&self, stream: &StreamName) -> Result<Option<LockState>, LockError> {
            let locks = lock(&self.store.locks);
            locks.check()?;
            Ok(locks.records.get(stream).map(|record| record.state(self.store.clock.now())))
        }

        async fn changed(&self, stream: &StreamName, instance: &InstanceId, held: bool) {
            let mut changes = self.store.changes.subscribe();
            loop {
                let due = match lock(&self.store.locks).records.get(stream) {
                    Some(record) if held && record.holder == instance.as_str() => Moment::NEVER,
                    Some(record) if !held && record.holder != instance.as_str() => record.expires,
                    _ => Moment::ORIGIN,
                };
                if due <= self.store.clock.now() {
                    return;
                }
                tokio::select! {
                    _ = changes.changed() => {}
                    () = self.store.clock.sleep_until(due) => {}
                }
            }
        }

        fn clock(&self) -> &dyn Clock {
            &*self.store.clock
        }
    }
);

#[async_trait]
impl Backend for InMemoryLockService {
    async fn record_with_work(
        &self,
        stream: &StreamName,
    ) -> Result<Option<(LockState, WorkRecord)>, LockError> {
        let (locks, now) = (lock(&self.store.locks), self.store.clock.now());
        locks.check()?;
        let record = locks.records.get(stream);
        Ok(record.and_then(|record| Some((record.state(now), record.work.clone()?))))
    }

    async fn read_notes(&self, max_age: Duration) -> Result<Vec<StoredNote>, LockError> {
        let (locks, now) = (lock(&self.store.locks), self.store.clock.now());
        locks.check()?;
        let notes = locks.notes.iter().map(|(&slot, (_, written, text))| StoredNote {
            slot,
            age: now.since(*written),
            text: Arc::clone(text),
        });
        Ok(notes.filter(|note| note.age <= max_age).collect())
    }

    async fn write_note(&self, slot: u32, writer: &str, text: &str) -> Result<bool, LockError> {
        let (mut locks, now) = (lock(&self.store.locks), self.store.clock.now());
        locks.check()?;
        let last = locks.notes.get(&slot);
        let may_write =
            last.is_none_or(|(last, written, _)| last == writer || now.since(*written) >= NOTE_LIFE);
        if may_write {
            locks.notes.insert(slot, (writer.to_owned(), now, text.into()));
        }
        Ok(may_write)
    }
}

impl Default for InMemoryLockService {
    fn default() -> Self {
        Self::new()
    }
}

impl fmt::Debug for InMemoryLockService {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("InMemoryLockService").finish_non_exhaustive()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn two_processes_with_one_id_do_not_share_grants() {
        let one = InMemoryLockService::new();
        let another = one.peer();
        let (stream, id) = (
            StreamName::new("orders").unwrap(),
            InstanceId::new("same").unwrap(),
        );
        let first = one.try_acquire(&stream, &id, Ttl::DEFAULT).await.unwrap();
        let second = another.try_acquire(&stream, &id, Ttl::DEFAULT).await.unwrap();
        assert!(second.token > first.token);
        let third = one.renew(&stream, &id, Ttl::DEFAULT).await.unwrap();
        assert!(third.token > second.token);
    }

    #[tokio::test]
    async fn while_requests_fail_nobody_knows_who_holds_the_lock() {
        let locks = InMemoryLockService::new();
        let (stream, id) = (StreamName::new("orders").unwrap(), InstanceId::new("a").unwrap());
        locks.try_acquire(&stream, &id, Ttl::DEFAULT).await.unwrap();
        locks.fail_requests(true);
        assert!(matches!(
            locks.renew(&stream, &id, Ttl::DEFAULT).await,
            Err(LockError::Unknown(_))
        ));
        assert!(matches!(
            locks.release(&stream, &id).await,
            Err(LockError::Unknown(_))
        ));
        assert!(matches!(locks.record(&stream).await, Err(LockError::Unknown(_))));
        locks.fail_requests(false);
        assert_eq!(locks.record(&stream).await.unwrap().unwrap().holder, "a");
    }
}
