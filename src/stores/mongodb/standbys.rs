//! Tells the standbys of a process who holds their locks, with one read a second for all of them. That is only a hint: a write decides.

use std::{
    collections::HashMap,
    sync::{Arc, Mutex, OnceLock, Weak},
    time::{Duration, SystemTime},
};

use futures_util::TryStreamExt;
use mongodb::{
    ServerType,
    bson::{Document, doc},
    error::Error,
};
use tokio::{
    sync::{mpsc, watch},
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
/// The least time between two requests for a turn. The holder reads them about three times a second, so more would only load the server.
const ASK_INTERVAL: Duration = Duration::from_millis(200);
/// A stream is remembered for this many polls without a standby. So after our own turn, the first refusal asks for the next one.
const IDLE_POLLS: u8 = 3;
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
    idle_polls: u8,
}

#[derive(Default)]
pub(super) struct Standbys {
    followed: Mutex<HashMap<String, Followed>>,
    pub(super) sightings: Sightings,
    /// Takes the streams for [`mark_awaited`]. It is set when the polls begin.
    asks: OnceLock<mpsc::UnboundedSender<String>>,
    /// Cancelled when the first standby waits. Until then, nobody needs a change stream.
    pub(super) exist: CancellationToken,
}

impl Standbys {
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
        streams.retain(|_, followed| {
            followed.idle_polls += u8::from(followed.holder.is_closed());
            followed.idle_polls <= IDLE_POLLS
        });
        let awaited = streams
            .iter()
            .filter(|(_, followed)| !followed.holder.is_closed());
        awaited.map(|(stream, _)| stream.clone()).collect()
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
        standbys.asks.get_or_init(|| {
            let (asks, streams) = mpsc::unbounded_channel();
            standbys.exist.cancel();
            runtime().spawn(poll(Arc::downgrade(self)));
            runtime().spawn(mark_awaited(Arc::downgrade(self), streams));
            asks
        });
        let mut streams = lock(&standbys.followed);
        let followed = streams.entry(stream.as_str().to_owned()).or_default();
        followed.idle_polls = 0;
        followed.holder.subscribe()
    }

    /// Remembers the lock that a poll or a lost race has shown. Asks for a turn, and returns `true`, if the same process has acquired it again.
    pub(super) fn see_term(&self, stream: &str, held: &Document) -> bool {
        self.standbys.see(stream, held);
        let mut streams = lock(&self.standbys.followed);
        let other = process(held).filter(|process| *process != self.process);
        let (Some(followed), Some(other), Some(asks)) =
            (streams.get_mut(stream), other, self.standbys.asks.get())
        else {
            return false;
        };
        let acquired = date(held, "acquiredAt");
        let last = followed.term.replace((other.to_owned(), acquired));
        let is_retaken = last.is_some_and(|last| last.0 == other && last.1 != acquired);
        if is_retaken && followed.asked.is_none_or(|asked| asked.elapsed() >= ASK_INTERVAL) {
            followed.asked = Some(Instant::now());
            let _ = asks.send(stream.to_owned());
        }
        is_retaken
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
            for stream in streams {
                let lock = held.remove(stream);
                if lock
                    .as_ref()
                    .is_some_and(|lock| connection.see_term(stream, lock))
                {
                    // Shift the polls, or a standby that always polls just after another would never get a turn.
                    next_poll = Instant::now() + backoff(POLL, POLL, 1);
                }
                connection.standbys.tell(stream, lock.as_ref().map(holder));
            }
        }
    }
}

/// Sets the [`awaited_token`](crate::lock::Backend::awaited_token) of the streams, with one write at a time for all of them.
/// If that fails, the standby asks again at the holder's next term.
async fn mark_awaited(connection: Weak<Connection>, mut asks: mpsc::UnboundedReceiver<String>) {
    let mut streams = Vec::new();
    while asks.recv_many(&mut streams, BATCH.into()).await > 0
        && let Some(connection) = connection.upgrade()
    {
        let tokens = doc! { "_id": { "$in": std::mem::take(&mut streams) } };
        let mark = doc! { "$set": { "awaited": "$token" } };
        let write = connection.call(|store| store.tokens.update_many(tokens, vec![mark]));
        let _ = logged(Subject::Stream, "*", "ask for a turn", write).await;
    }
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
