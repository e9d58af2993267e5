//! Reads the streams of Redis, MongoDB or a file. A watch polls, because none of them reports each change.

use std::{collections::BTreeMap, time::Duration};

use futures_util::{StreamExt, TryStreamExt, stream};
use jiff::Timestamp;
use tokio::{sync::OnceCell, time::sleep};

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
    let all = read_all(store, selection).await?;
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
) -> Result<impl Iterator<Item = (StreamName, Observation)>, LockError> {
    let (named, mut records) = match &selection.stream {
        Some(stream) => (
            Some((stream.clone(), read(store, stream).await?)),
            BTreeMap::new(),
        ),
        None => (None, store.records().await?),
    };
    records.retain(|_, lock| counts(lock));
    let observe = |(stream, record)| (stream, Observation::of_record(Some(record)));
    Ok(records.into_iter().map(observe).chain(named))
}

/// Reads each lock again whose leader has vanished from `shown`. Redis may still know how that leader ended, and a list of MongoDB can miss
/// a lock that changes hands meanwhile. Adds to `shown` what it has missed, and returns the traces of the locks that have just ended.
async fn read_vanished(
    store: &dyn Admin,
    known: &[ObservedStream],
    shown: &mut BTreeMap<StreamName, Observation>,
) -> Result<BTreeMap<String, Observation>, LockError> {
    let mut traces = BTreeMap::new();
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
    Ok(traces)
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
        let changed = poll(store, selection, &mut known).await;
        failures = if changed.is_ok() { 0 } else { failures + 1 };
        report(changed).await?;
        if failures > 0 {
            sleep(backoff(POLL_INTERVAL, LONGEST_PAUSE, failures)).await;
        }
    }
}

/// Brings `known` up to date, and returns what has changed.
async fn poll(
    store: &dyn Admin,
    selection: &Selection,
    known: &mut Vec<ObservedStream>,
) -> Result<Vec<ObservedStream>, LockError> {
    let mut shown = BTreeMap::from_iter(read_all(store, selection).await?);
    let mut traces = read_vanished(store, known, &mut shown).await?;
    let news = |stream: &ObservedStream| {
        (
            stream.holder().map(str::to_owned),
            stream.token(),
            // These stores do not tell a TTL, so no state depends on the time.
            stream.state_without_skips(Timestamp::MIN),
            // Use this machine's clock, because reading the store's time would cost a request.
            stream.recent_skips(Timestamp::now()).is_some(),
            stream.expires_at.filter(|_| selection.renewals),
        )
    };
    // Only the end of a leadership needs the store's time, which costs a request.
    let time = OnceCell::new();
    let mut observe = async |stream: &mut ObservedStream, seen: Observation| {
        let before = news(stream);
        for mut seen in traces.remove(&stream.name).into_iter().chain([seen]) {
            if let Some(last) = stream.leader().filter(|last| !seen.shows(last)) {
                if seen.is_being_acquired() {
                    return false;
                }
                let polled = *time.get_or_init(|| now(store)).await;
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
    Ok(changed)
}
