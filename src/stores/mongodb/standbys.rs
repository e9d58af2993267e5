//! Tells the standbys of a process who holds their locks, with one read a second for all of them. That is only a hint: a write decides.

use std::{
    collections::HashMap,
    sync::{Arc, Mutex, Once, Weak},
    time::{Duration, SystemTime},
};

use futures_util::TryStreamExt;
use mongodb::{
    ServerType,
    bson::{Document, doc},
    error::Error,
};
use tokio::{
    sync::watch,
    time::{Instant, sleep_until},
};
use tokio_util::sync::CancellationToken;

use super::{
    connection::{Connection, Store},
    record::{date, holder, is_over, last_write, process},
    work::stored,
};
use crate::{
    lock::StreamName,
    stores::sightings::Sightings,
    support::{
        backoff::backoff,
        mutex::lock,
        request_log::{Subject, logged},
        runtime::runtime,
    },
};

const POLL: Duration = Duration::from_secs(1);
/// The most locks in one read, so that it stays below MongoDB's 16 MiB with the longest names.
const BATCH: u16 = 10_000;

/// `None` if the lock is free, has expired, or could not be read.
type Holder = Option<String>;

/// For each stream that another process holds: the id of that process, and the time of its acquisition.
type Terms = HashMap<String, (String, Option<SystemTime>)>;

pub(super) struct Standbys {
    /// One channel for each stream name.
    holders: Mutex<HashMap<String, watch::Sender<Holder>>>,
    pub(super) sightings: Sightings,
    polling: Once,
    /// Cancelled when the first standby waits. Until then, nobody needs a change stream.
    pub(super) exist: CancellationToken,
}

impl Standbys {
    pub(super) fn new() -> Self {
        Self {
            holders: Mutex::default(),
            sightings: Sightings::default(),
            polling: Once::new(),
            exist: CancellationToken::new(),
        }
    }

    /// Remembers the leader of a lock that a request has returned.
    pub(super) fn see(&self, stream: &str, lock: &Document) {
        self.sightings.see(stream, &stored(lock), last_write(lock));
    }

    pub(super) fn tell(&self, stream: &str, holder: Holder) {
        if let Some(sender) = lock(&self.holders).get(stream) {
            sender.send_replace(holder);
        }
    }

    /// The streams that somebody still waits for.
    fn streams(&self) -> Vec<String> {
        let mut holders = lock(&self.holders);
        holders.retain(|_, sender| !sender.is_closed());
        holders.keys().cloned().collect()
    }
}

impl Connection {
    /// How late a standby learns of a release. A single server has no change streams.
    pub(super) fn release_delay(&self) -> Duration {
        let is_single = self.topology.borrow().as_ref().is_some_and(|topology| {
            topology
                .servers()
                .values()
                .any(|server| server.server_type() == ServerType::Standalone)
        });
        if is_single { POLL } else { POLL / 10 }
    }

    /// The receiver gets the holder after each poll, and `None` after each release in the change stream. Ignore its initial value.
    pub(super) fn follow_holder(self: &Arc<Self>, stream: &StreamName) -> watch::Receiver<Holder> {
        let standbys = &self.standbys;
        standbys.polling.call_once(|| {
            standbys.exist.cancel();
            runtime().spawn(poll(Arc::downgrade(self)));
        });
        lock(&standbys.holders)
            .entry(stream.as_str().to_owned())
            .or_default()
            .subscribe()
    }
}

async fn poll(connection: Weak<Connection>) {
    let mut next_poll = Instant::now() + POLL;
    let mut terms = Terms::new();
    loop {
        sleep_until(next_poll).await;
        next_poll = Instant::now() + POLL;
        let Some(connection) = connection.upgrade() else {
            return;
        };
        let last_terms = std::mem::take(&mut terms);
        for streams in connection.standbys.streams().chunks(BATCH.into()) {
            // After an error, all locks look free. So each standby asks for itself, and reports what is wrong.
            let read = connection.call(|store| read_held(store, streams));
            let mut held = logged(Subject::Stream, "*", "poll", read)
                .await
                .unwrap_or_default();
            let mut retaken = Vec::new();
            for stream in streams {
                let lock = held
                    .remove(stream)
                    .inspect(|lock| connection.standbys.see(stream, lock));
                connection.standbys.tell(stream, lock.as_ref().map(holder));
                if let Some(lock) = &lock
                    && let Some(process) = process(lock).filter(|process| *process != connection.process)
                {
                    let acquired = date(lock, "acquiredAt");
                    if last_terms
                        .get(stream)
                        .is_some_and(|last| last.0 == process && last.1 != acquired)
                    {
                        retaken.push(stream.clone());
                    }
                    terms.insert(stream.clone(), (process.to_owned(), acquired));
                }
            }
            if !retaken.is_empty() {
                runtime().spawn(mark_awaited(Arc::clone(&connection), retaken));
                // Shift the polls, or a standby that always polls just after another would never get a turn.
                next_poll = Instant::now() + backoff(POLL, POLL, 1);
            }
        }
    }
}

/// Sets the [`awaited_token`](crate::lock::Backend::awaited_token) of each stream. If that fails, a later poll does it again.
async fn mark_awaited(connection: Arc<Connection>, streams: Vec<String>) {
    let (tokens, mark) = (
        doc! { "_id": { "$in": streams } },
        doc! { "$set": { "awaited": "$token" } },
    );
    let write = connection.call(|store| store.tokens.update_many(tokens, vec![mark]));
    let _ = logged(Subject::Stream, "*", "ask for a turn", write).await;
}

/// Each lock that has not expired by the server's clock.
async fn read_held(store: &Store, streams: &[String]) -> Result<HashMap<String, Document>, Error> {
    let held = doc! { "_id": { "$in": streams }, "$expr": { "$not": [is_over()] } };
    // Ask for all locks in one batch. By default, more than 101 locks would take a second request.
    let locks = store.locks.find(held).batch_size(u32::from(BATCH) + 1).await?;
    locks
        .map_ok(|lock| (lock.get_str("_id").unwrap_or_default().to_owned(), lock))
        .try_collect()
        .await
}
