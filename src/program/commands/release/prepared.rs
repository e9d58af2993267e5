//! Releases the lock of a leader that has stopped renewing it, in any store.
//!
//! The release applies only to the record that was watched, so it fails if the holder renews the lock after all.

use std::{
    ops::ControlFlow,
    time::{Duration, SystemTime},
};

use futures_util::future::LocalBoxFuture;
use tokio::time::{Instant, sleep};

use crate::{
    LockError, LockState, StreamName, Ttl,
    lease::Abandoned,
    program::{admin::Admin, observe::Reader},
    stores::StoredLock,
};

const LOOK_AGAIN: Duration = Duration::from_secs(1);

/// A release that is prepared, but not written yet.
pub(super) struct Release<'a> {
    pub(super) holder: String,
    /// A lower bound on the time since the holder last renewed the lock. The bound does not hold if `wait` has ended the watch early.
    pub(super) silence: Duration,
    /// Fails if the lock has changed since it was watched, or if there is no usable answer.
    pub(super) write: LocalBoxFuture<'a, Result<(), LockError>>,
}

/// Watches a lock until its holder has not renewed it for half of its TTL. About every second, this calls `wait` with the holder and
/// the time that is left. `wait` can end the watch early. Returns `None` if nobody holds the lock.
///
/// # Errors
/// If the holder renews the lock, or if there is no usable answer.
pub(super) async fn prepare<'a>(
    streams: &'a Reader,
    stream: &'a StreamName,
    wait: impl FnMut(&str, Duration) -> ControlFlow<()>,
) -> Result<Option<Release<'a>>, LockError> {
    Ok(match streams {
        Reader::Leases(leases) => {
            leases.require(&streams.get(stream).await?).await?;
            let (client, name) = (leases.client.clone(), leases.lease_name(stream));
            let lease = Abandoned::watch(client, &leases.namespace, &name, stream, wait).await?;
            lease.map(|lease| Release {
                holder: lease.holder.clone(),
                silence: lease.silence,
                write: Box::pin(lease.release()),
            })
        }
        Reader::Records(store) if store.unused().is_some() => None,
        Reader::Records(store) => {
            let record = watch_record(&**store, stream, wait).await?;
            record.map(|(record, silence)| Release {
                holder: record.holder.clone(),
                silence,
                write: Box::pin(release_record(&**store, stream, record)),
            })
        }
    })
}

async fn release_record(store: &dyn Admin, stream: &StreamName, seen: LockState) -> Result<(), LockError> {
    // A lock that is already free counts as released: it may have expired while the user was asked to confirm.
    if store.release_unchanged(stream, &seen).await? || store.locks()?.lock_state(stream).await?.is_none() {
        return Ok(());
    }
    Err(LockError::ActionRequired(
        "the lock has changed in the meantime, so it was not released. `leasewarden status` shows who leads"
            .to_owned(),
    ))
}

async fn watch_record(
    store: &dyn Admin,
    stream: &StreamName,
    mut wait: impl FnMut(&str, Duration) -> ControlFlow<()>,
) -> Result<Option<(LockState, Duration)>, LockError> {
    let now = store.now().await?;
    let Some(first) = store.locks()?.lock_state(stream).await? else {
        // A job that has crashed keeps other jobs away with the hold in its expired lock.
        let expired = store.stored(stream).await?.and_then(StoredLock::record_with_work);
        let job =
            expired.filter(|(lock, work)| lock.expired && work.hold_on_record(SystemTime::now()).is_some());
        return Ok(job.map(|(lock, _)| (lock, Duration::ZERO)));
    };
    // Watch for half of the remaining time, because a record does not tell its TTL. By then, at least half of the TTL has passed since the
    // last renewal, and a live leader would have renewed after a third.
    let remaining = first
        .expires_at
        .and_then(|expiry| expiry.duration_since(now).ok());
    let silence = remaining.unwrap_or(Ttl::DEFAULT.as_duration()) / 2;
    let begun = Instant::now();
    loop {
        let left = silence.saturating_sub(begun.elapsed());
        if left.is_zero() || wait(&first.holder, left).is_break() {
            return Ok(Some((first, silence)));
        }
        sleep(left.min(LOOK_AGAIN)).await;
        match store.locks()?.lock_state(stream).await? {
            None => return Ok(None),
            Some(record) if record != first => return Err(Abandoned::still_renews(&record.holder)),
            Some(_) => {}
        }
    }
}
