//! Acquires, renews and releases locks.

use std::{fmt, pin::pin, sync::Arc, time::Instant};

use futures_util::TryStreamExt;
use mongodb::{
    bson::{Document, doc},
    error::Error,
};
use tokio::time::timeout;

use super::{
    admission::Permit,
    connection::{Connection, LIMIT, Store, update},
    record::{Claim, holder, mark_expired, state, token},
    url, work,
};
use crate::{
    lock::{
        Clock, FencingToken, Grant, Holder, InstanceId, LockError, LockRequest, LockService, LockState,
        NotHeld, Operation, StreamName, SystemClock, Ttl, WorkReport, lock_service,
    },
    stores::{StoredLock, held, micros, work::Entry},
    support::{request_log::log_wait, runtime::runtime, telemetry::LOCK},
};

/// Keeps locks in MongoDB, version 4.4 or later, in the same records as FlowWarden. Cheap to clone.
///
/// ```no_run
/// # #[tokio::main]
/// # async fn main() -> Result<(), Box<dyn std::error::Error>> {
/// use leasewarden::{LeaderElector, stores::MongoLockService};
///
/// let elector = LeaderElector::new(MongoLockService::new("mongodb://localhost/shop")?);
/// let leadership = elector.lead("orders").await?;
/// # Ok(()) }
/// ```
#[derive(Clone)]
pub struct MongoLockService {
    pub(crate) connection: Arc<Connection>,
}

impl MongoLockService {
    /// Uses the server, replica set or cluster with this URL: `mongodb://USER:PASSWORD@HOST:PORT/DATABASE`. It connects at the first
    /// request. Without a database, it uses `test`, as FlowWarden does. It logs a warning about options that have no effect.
    ///
    /// # Errors
    /// [`LockError::ActionRequired`] if the URL is invalid. A wrong address causes an error only when you use the service.
    pub fn new(url: &str) -> Result<Self, LockError> {
        Self::with_warnings(url, |warning| tracing::warn!(target: LOCK, "{warning}"))
    }

    /// Like [`new`](Self::new), for callers that may have no log.
    pub(crate) fn with_warnings(url: &str, warn: fn(&str)) -> Result<Self, LockError> {
        let (url, ignored) = url::parse(url)
            .map_err(|problem| LockError::ActionRequired(format!("cannot use MongoDB: {problem}")))?;
        if !ignored.is_empty() {
            let ignored = ignored.join(", ");
            warn(&format!(
                "these options of the MongoDB URL have no effect on locks: {ignored}"
            ));
        }
        Ok(Self {
            connection: Arc::new(Connection::new(url)),
        })
    }

    pub(crate) fn database(&self) -> Option<&str> {
        self.connection.url.default_database.as_deref()
    }

    /// Reads the lock, even if it has expired.
    pub(crate) async fn unreleased(&self, stream: &StreamName) -> Result<Option<StoredLock>, LockError> {
        let lock = self.connection.call(|store| read(store, stream)).await?;
        let lock = lock.inspect(|lock| self.connection.standbys.see(stream.as_str(), lock));
        Ok(lock.as_ref().map(work::stored))
    }

    /// Releases the lock that matches the filter `lock`, on behalf of its holder. Returns whether there was one.
    pub(crate) async fn release_found(&self, lock: Document) -> Result<bool, LockError> {
        self.connection
            .call(|store| delete(store, lock, None, None))
            .await
    }
}

impl Connection {
    fn claim(&self, request: &LockRequest<'_>) -> Claim {
        Claim {
            stream: request.stream.clone(),
            instance: request.instance.clone(),
            process: self.process.clone(),
            ttl: request.ttl,
            only_renews: request.operation == Operation::Renew,
            entry: Entry::of(request),
            replaces: request.replaces,
            grant: Grant::new(SystemClock.now(), request.ttl, None),
        }
    }

    /// Finds out what has become of the leader that this process has seen.
    async fn look(&self, store: &Store, stream: &StreamName) -> Result<(), Error> {
        if let Some(lock) = read(store, stream).await? {
            self.see_term(stream.as_str(), &lock);
        } else {
            let last_token = store.last_token(stream.as_str()).await?;
            self.standbys.sightings.see_free(stream.as_str(), last_token);
        }
        Ok(())
    }

    async fn acquire(self: &Arc<Self>, request: &LockRequest<'_>) -> Result<Grant, LockError> {
        if self.admission.is_full() {
            log_wait(request.stream, "all connections to MongoDB are in use");
        }
        let permits = self.admission.admit_acquisition().await;
        let mut permits = permits.ok_or_else(|| self.silence())?;
        let sightings = &self.standbys.sightings;
        if sightings.check(request).is_err() {
            // Read with the permits of the acquisition, so that renewals overtake these reads too.
            let (connection, stream) = (Arc::clone(self), request.stream.clone());
            permits = detached(async move {
                let look = |store| connection.look(store, &stream);
                connection.call_with(&permits.1, look).await?;
                Ok(permits)
            })
            .await?;
            sightings.check(request)?;
        }
        let (acquisition_permit, permit) = permits;
        // Create the claim only after the wait for permits, so that the wait does not shorten the grant.
        let (connection, claim) = (Arc::clone(self), self.claim(request));
        self.acquisitions.send_modify(|claims| claims.push(claim.clone()));
        detached(async move {
            let mut sending = pin!(connection.send(permit, &claim));
            let in_time = timeout(LIMIT, &mut sending).await;
            // Only the first write creates a record, and it has ended by now. So a release need not wait for the others.
            connection
                .acquisitions
                .send_modify(|claims| claims.retain(|other| *other != claim));
            let answer = match in_time {
                Ok(answer) => answer,
                Err(_) => sending.await,
            };
            if matches!(answer, Err(LockError::Unknown(_))) {
                connection.admission.start_slowly(Some(acquisition_permit));
            }
            answer
        })
        .await
    }

    async fn extend(self: &Arc<Self>, request: &LockRequest<'_>) -> Result<Grant, LockError> {
        let (connection, claim) = (Arc::clone(self), self.claim(request));
        let permit = self.permit().await?;
        detached(async move {
            let answer = connection.send(permit, &claim).await;
            // Many locks may expire soon, and their standbys would then all ask at once.
            if matches!(answer, Err(LockError::Unknown(_))) {
                connection.admission.start_slowly(None);
            }
            answer
        })
        .await
    }

    async fn free(self: &Arc<Self>, request: &LockRequest<'_>) -> Result<(), LockError> {
        // Wait for our earlier acquisitions first. A release leaves no record that could refuse one that arrives after it.
        let (stream, instance, now) = (request.stream, request.instance, SystemClock.now());
        self.standbys.sightings.see_own_release(request);
        let is_earlier =
            |claim: &Claim| claim.stream == *stream && claim.instance == *instance && claim.grant.sent <= now;
        let mut acquisitions = self.acquisitions.subscribe();
        let _ = acquisitions
            .wait_for(|claims| !claims.iter().any(is_earlier))
            .await;
        // Do not delete a newer record: if this request arrives late, the instance may have acquired the lock again.
        let is_another_process = doc! { "leasewarden.process": { "$ne": &self.process } };
        let is_not_late = doc! { "leasewarden.sent": { "$lte": micros(now) } };
        let lock = doc! {
            "_id": stream.as_str(),
            "instanceId": instance.as_str(),
            "$or": [is_another_process, is_not_late],
        };
        let (entry, report) = (Entry::of(request), request.report.clone());
        let (connection, permit) = (Arc::clone(self), self.permit().await?);
        detached(async move {
            let deleted = connection.call_with(&permit, |store| {
                delete(store, lock, entry.as_ref(), report.as_ref())
            });
            deleted.await.map(drop)
        })
        .await
    }

    /// Sends the writes of a claim. Each has its own time limit, because the driver takes a connection anew for each, and may have to wait
    /// for the server to admit it.
    async fn send(self: &Arc<Self>, permit: Permit, claim: &Claim) -> Result<Grant, LockError> {
        let (record, change) = (doc! { "_id": claim.stream.as_str() }, claim.change());
        let sent = Instant::now();
        let write = self.call_with(&permit, |store| {
            update(&store.locks, record, change, !claim.only_renews)
        });
        let lock = write.await?;
        self.admission.count_write(sent.elapsed());
        let lock = lock.ok_or(LockError::NotHeld(NotHeld::Released))?;
        let grant = match token(&lock) {
            _ if !claim.is_granted(&lock) => None,
            None => self.add_token(&permit, claim).await?,
            token => Some(Grant { token, ..claim.grant }),
        };
        if let Some(grant) = grant.filter(|grant| SystemClock.now() < grant.valid_until) {
            return Ok(grant);
        }
        Err(if claim.is_granted(&lock) || claim.is_late(&lock) {
            LockError::Unknown("MongoDB answered too late".to_owned())
        } else if holder(&lock) == claim.instance.as_str() {
            LockError::NotHeld(NotHeld::Expired)
        } else {
            // A renewal is also refused by a lock that has expired.
            if !claim.only_renews {
                self.see_term(claim.stream.as_str(), &lock);
            }
            held(state(&lock))
        })
    }

    /// Completes a new leadership. Returns `None` if the record has changed meanwhile.
    async fn add_token(self: &Arc<Self>, permit: &Permit, claim: &Claim) -> Result<Option<Grant>, LockError> {
        // The token is created only now, so it is higher than those of all earlier holders. It counts only if this instance still has the lock,
        // because the next holder may already have a lower one. That is why an acquisition takes three writes.
        let drawn = self.call_with(permit, |store| async {
            let drawn = store.next_token(claim.stream.as_str()).await;
            if drawn.is_err() && !claim.only_renews && !Holder::of(claim.instance.as_str()).is_pause() {
                // Free the lock for others, because this instance cannot lead (it may lack a right). A pause stays: it may have replaced a holder.
                let _ = store.locks.delete_one(claim.record()).await;
            }
            drawn
        });
        let drawn = drawn.await?.unwrap_or_default();
        // The grant counts from the last write. On a slow server, the earlier ones would otherwise use it up.
        let drawn_token = drawn.get_i64("token").ok().and_then(FencingToken::new);
        let grant = Grant::new(SystemClock.now(), claim.ttl, drawn_token);
        let mut keep = claim.completion(&grant);
        let goes_on = claim.entry.as_ref().is_some_and(|entry| !entry.ends_failures);
        if let Some(earlier) = work::carried(&drawn).filter(|_| goes_on) {
            keep.insert("leasewarden.earlier", earlier);
        }
        let keep = doc! { "$set": keep };
        let kept = self
            .call_with(permit, |store| update(&store.locks, claim.record(), keep, false))
            .await?;
        Ok(kept.as_ref().and_then(token).map(|_| grant))
    }
}

async fn read(store: &Store, stream: &StreamName) -> Result<Option<Document>, Error> {
    let read = [doc! { "$match": { "_id": stream.as_str() } }, mark_expired()];
    store.locks.aggregate(read).await?.try_next().await
}

/// Runs a call to its end even if its caller is dropped. So a release can wait for the answer to an acquisition, and the call keeps its
/// [`Permit`]. In an outage, many leaders give up at once, and each would otherwise leave a request in the driver's queue.
async fn detached<T: Send + 'static>(
    call: impl Future<Output = Result<T, LockError>> + Send + 'static,
) -> Result<T, LockError> {
    let answer = runtime().spawn(call).await;
    answer.map_err(|error| LockError::Unknown(error.to_string()))?
}

/// Deletes the record that matches `lock`, and returns whether there was one. That takes one request, unless there are failures to keep.
async fn delete(
    store: &Store,
    lock: Document,
    entry: Option<&Entry>,
    report: Option<&WorkReport>,
) -> Result<bool, Error> {
    if let Some(mut plain) = work::without_failures(entry) {
        plain.extend(lock.clone());
        if store.locks.delete_one(plain).await?.deleted_count == 1 {
            return Ok(true);
        }
    }
    // Save the failures first, because a standby acquires the lock right after the deletion. An error here must not stop the release.
    if let Ok(Some(last)) = store.locks.find_one(lock.clone()).await
        && let Some(keep) = work::keep_released(&last, report)
    {
        let _ = update(&store.tokens, doc! { "_id": last.get("_id") }, keep, true).await;
    }
    Ok(store.locks.delete_one(lock).await?.deleted_count == 1)
}

lock_service!(
    impl LockService for MongoLockService {
        async fn lock_request(&self, request: LockRequest<'_>) -> Result<Option<Grant>, LockError> {
            match request.operation {
                Operation::Acquire => self.connection.acquire(&request).await.map(Some),
                Operation::Renew => self.connection.extend(&request).await.map(Some),
                Operation::Release => self.connection.free(&request).await.map(|()| None),
            }
        }

        async fn record(&self, stream: &StreamName) -> Result<Option<LockState>, LockError> {
            Ok(self.unreleased(stream).await?.and_then(StoredLock::record))
        }

        async fn changed(&self, stream: &StreamName, instance: &InstanceId, held: bool) {
            if held {
                // The next renewal says whether the lock was lost.
                std::future::pending::<()>().await;
            }
            let mut holder = self.connection.follow_holder(stream);
            let is_other = |holder: &str| holder != instance.as_str();
            while holder.changed().await.is_ok() && holder.borrow_and_update().as_deref().is_some_and(is_other) {}
        }
    }
);

impl fmt::Debug for MongoLockService {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        // Leave out the URL, which may contain a password.
        f.debug_struct("MongoLockService").finish_non_exhaustive()
    }
}
