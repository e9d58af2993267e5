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

/// A stream that standbys of this process wait for.
#[derive(Default)]
struct Followed {
    holder: watch::Sender<Holder>,
    /// The other process that last held the lock, and the time of its acquisition.
    term: Option<(String, Option<SystemTime>)>,
    /// When this process last asked for a turn.
    asked: Option<Instant>,
}

pub(super) struct Standbys {
    followed: Mutex<HashMap<String, Followed>>,
    pub(super) sightings: Sightings,
    polling: Once,
    /// Cancelled when the first standby waits. Until then, nobody needs a change stream.
    pub(super) exist: CancellationToken,
}

impl Standbys {
    pub(super) fn new() -> Self {
        Self {
            followed: Mutex::default(),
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
        if let Some(followed) = lock(&self.followed).get(stream) {
            followed.holder.send_replace(holder);
        }
    }

    /// The streams that somebody still waits for.
    fn streams(&self) -> Vec<String> {
        let mut streams = lock(&self.followed);
        streams.retain(|_, followed| !followed.holder.is_closed());
        streams.keys().cloned().collect()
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
        lock(&standbys.followed)
            .entry(stream.as_str().to_owned())
            .or_default()
            .holder
            .subscribe()
    }

    /// Remembers the lock that has refused an acquisition. On a replica set, a standby loses many races between two polls.
    pub(super) fn see_refusal(self: &Arc<Self>, stream: &str, held: &Document) {
        if self.see_term(stream, held) {
            runtime().spawn(mark_awaited(Arc::clone(self), vec![stream.to_owned()]));
        }
    }

    /// Remembers a lock that is held. Returns whether to ask for a turn, because the same process has acquired it again.
    fn see_term(&self, stream: &str, held: &Document) -> bool {
        self.standbys.see(stream, held);
        let mut streams = lock(&self.standbys.followed);
        let other = process(held).filter(|process| *process != self.process);
        let (Some(followed), Some(other)) = (streams.get_mut(stream), other) else {
            return false;
        };
        let acquired = date(held, "acquiredAt");
        let last = followed.term.replace((other.to_owned(), acquired));
        // The holder looks for a new mark about once a second, so more marks would only load the server.
        let asks = last.is_some_and(|last| last.0 == other && last.1 != acquired)
            && followed.asked.is_none_or(|asked| asked.elapsed() >= POLL / 2);
        if asks {
            followed.asked = Some(Instant::now());
        }
        asks
    }
}

async fn poll(connection: Weak<Connection>) {
    let mut next_poll = Instant::now() + POLL;
    loop {
        sleep_until(next_poll).await;
        next_poll = Instant::now() + POLL;
        let Some(connection) = connection.upgrade() else {
            return;
        };
        for streams in connection.standbys.streams().chunks(BATCH.into()) {
            // After an error, all locks look free. So each standby asks for itself, and reports what is wrong.
            let read = connection.call(|store| read_held(store, streams));
            let mut held = logged(Subject::Stream, "*", "poll", read)
                .await
                .unwrap_or_default();
            let mut retaken = Vec::new();
            for stream in streams {
                let lock = held.remove(stream);
                if lock
                    .as_ref()
                    .is_some_and(|lock| connection.see_term(stream, lock))
                {
                    retaken.push(stream.clone());
                }
                connection.standbys.tell(stream, lock.as_ref().map(holder));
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
