//! Reads the streams of Redis, MongoDB or a file. A watch polls, because none of them reports each change.

use std::{collections::BTreeMap, time::Duration};

use futures_util::{StreamExt, TryStreamExt, stream};
use jiff::Timestamp;
use tokio::time::sleep;

use super::{
    observation::{Observation, timestamp},
    stream::{ObservedStream, Selection},
    timeline::Gap,
};
use crate::{LockError, StreamName, program::admin::Admin, stores::StoredLock, support::backoff::backoff};

const POLL_INTERVAL: Duration = Duration::from_secs(1);
const LONGEST_PAUSE: Duration = Duration::from_secs(15);
const READS_AT_ONCE: usize = 16;

/// Returns the store's time. Falls back to this machine's clock if the store does not answer.
pub(super) async fn now(store: &dyn Admin) -> Timestamp {
    store
        .now()
        .await
        .ok()
        .and_then(timestamp)
        .unwrap_or_else(Timestamp::now)
}

pub(super) async fn get(store: &dyn Admin, stream: &StreamName) -> Result<ObservedStream, LockError> {
    let seen = read(store, stream).await?;
    Ok(ObservedStream::of_record(stream.as_str(), &seen))
}

pub(super) async fn list(store: &dyn Admin, selection: &Selection) -> Result<Vec<ObservedStream>, LockError> {
    let all = read_all(store, selection).await?.into_iter();
    Ok(all
        .map(|(stream, seen)| ObservedStream::of_record(stream.as_str(), &seen))
        .collect())
}

async fn read(store: &dyn Admin, stream: &StreamName) -> Result<Observation, LockError> {
    Ok(Observation::of_record(store.stored(stream).await?.filter(counts)))
}

/// Whether to show this lock. A released lock is shown only if it records failures, so that all stores look alike.
fn counts(lock: &StoredLock) -> bool {
    !lock.is_released || lock.has_failures()
}

async fn read_all(
    store: &dyn Admin,
    selection: &Selection,
) -> Result<BTreeMap<StreamName, Observation>, LockError> {
    if let Some(stream) = &selection.stream {
        return Ok([(stream.clone(), read(store, stream).await?)].into());
    }
    let records = store.records().await?.into_iter();
    Ok(records
        .filter(|(_, lock)| counts(lock))
        .map(|(stream, record)| (stream, Observation::of_record(Some(record))))
        .collect())
}

/// The locks that are shown, and the traces of those that have just ended and are not.
struct Poll {
    shown: BTreeMap<StreamName, Observation>,
    traces: BTreeMap<String, Observation>,
}

/// Reads all locks, and then again each whose leader has vanished. Redis may still know how that leader ended, and a list of MongoDB can
/// miss a lock that changes hands meanwhile.
async fn poll(store: &dyn Admin, selection: &Selection, known: &[ObservedStream]) -> Result<Poll, LockError> {
    let (mut shown, mut traces) = (read_all(store, selection).await?, BTreeMap::new());
    let led = known.iter().filter(|stream| stream.leader().is_some());
    let vanished: Vec<_> = led
        .flat_map(|stream| StreamName::new(&stream.name))
        .filter(|name| shown.get(name).is_none_or(|seen| seen.term.is_none()))
        .collect();
    let reads = stream::iter(vanished).map(async |name| store.stored(&name).await.map(|lock| (name, lock)));
    let mut reads = reads.buffer_unordered(READS_AT_ONCE);
    while let Some((name, lock)) = reads.try_next().await? {
        if lock
            .as_ref()
            .is_some_and(|lock| !lock.state.expired || lock.has_failures())
        {
            shown.insert(name, Observation::of_record(lock));
        } else {
            traces.insert(name.to_string(), Observation::of_record(lock));
        }
    }
    Ok(Poll { shown, traces })
}

pub(super) async fn watch<E>(
    store: &dyn Admin,
    selection: &Selection,
    mut known: Vec<ObservedStream>,
    mut report: impl AsyncFnMut(Result<Vec<ObservedStream>, LockError>) -> Result<(), E>,
) -> Result<(), E> {
    let mut failures = 0;
    loop {
        sleep(POLL_INTERVAL).await;
        match poll(store, selection, &known).await {
            Ok(poll) => {
                report(Ok(changes(store, &mut known, poll, selection.renewals).await)).await?;
                failures = 0;
            }
            Err(error) => {
                report(Err(error)).await?;
                failures += 1;
                sleep(backoff(POLL_INTERVAL, LONGEST_PAUSE, failures)).await;
            }
        }
    }
}

/// Brings `known` up to date, and returns what has changed.
async fn changes(
    store: &dyn Admin,
    known: &mut Vec<ObservedStream>,
    Poll { shown, mut traces }: Poll,
    renewals: bool,
) -> Vec<ObservedStream> {
    let news = |stream: &ObservedStream| {
        (
            stream.holder().map(str::to_owned),
            stream.token(),
            // These stores do not tell a TTL, so no state depends on the time.
            stream.state_without_skips(Timestamp::MIN),
            // Use this machine's clock, because reading the store's time would cost a request.
            stream.recent_skips(Timestamp::now()).is_some(),
            stream.expires_at.filter(|_| renewals),
        )
    };
    // Only the end of a leadership needs the store's time, which costs a request.
    let mut time = None;
    let mut observe = async |stream: &mut ObservedStream, seen: Observation| {
        let before = news(stream);
        for mut seen in traces.remove(&stream.name).into_iter().chain([seen]) {
            if let Some(last) = stream.leader().filter(|last| !seen.shows(last)) {
                if seen.is_being_acquired() {
                    return false;
                }
                let polled = match time {
                    Some(time) => time,
                    None => *time.insert(now(store).await),
                };
                let mut earlier = Observation::held(last.clone(), stream.expires_at);
                earlier.work.clone_from(&stream.work);
                seen.follow(&earlier, Gap::Poll(polled));
            }
            stream.observe_record(&seen);
        }
        news(stream) != before
    };
    let mut unlisted: BTreeMap<_, _> = known
        .drain(..)
        .map(|stream| (stream.name.clone(), stream))
        .collect();
    let mut changed = Vec::new();
    for (name, seen) in shown {
        let (has_changed, stream) = match unlisted.remove(name.as_str()) {
            Some(mut stream) => (observe(&mut stream, seen).await, stream),
            None => (true, ObservedStream::of_record(name.as_str(), &seen)),
        };
        changed.extend(has_changed.then(|| stream.clone()));
        known.push(stream);
    }
    for mut stream in unlisted.into_values() {
        if observe(&mut stream, Observation::default()).await {
            changed.push(stream);
        }
    }
    changed
}
