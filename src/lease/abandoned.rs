//! Frees the lock of a holder that is gone.
//!
//! A holder that has stopped renewing may still act, and only a person can rule that out. So [`Abandoned`] is only for `leasewarden
//! release`. The operator calls [`release_crashed`], with proof of the crash. Each release is conditional on the resourceVersion that was
//! checked.

use std::{ops::ControlFlow, time::Duration};

use kube::Client;

use super::{
    api::Api,
    protocol::{
        evidence,
        instance::InstanceState,
        known::{Known, Step},
        wire::Metadata,
        write::{fail_work, release_after_crash},
    },
};
use crate::lock::{Clock, InstanceId, LockError, Moment, Operation, StreamName, SystemClock};

const REQUEST_TIMEOUT: Duration = Duration::from_secs(10);
const POLL_INTERVAL: Duration = Duration::from_secs(1);

/// A lock whose holder has not renewed it for half of its TTL. Our leaders renew after a third, but other tools may renew later.
pub(crate) struct Abandoned {
    api: Api,
    known: Known,
    pub(crate) holder: String,
    /// The minimum time for which the holder has not renewed the lock. It may not have passed yet if `wait` ended the watch early.
    pub(crate) silence: Duration,
    /// The original metadata, if the Lease belongs to another tool. The release keeps it, so that the Lease gets none of our labels.
    foreign: Option<Metadata>,
}

impl Abandoned {
    /// Watches a lock until its holder has not renewed it for half of its TTL. About every second, this calls `wait` with the
    /// holder and the time that is left. `wait` can end the watch early. Returns `None` if nobody holds the lock.
    ///
    /// # Errors
    /// If the holder renews the lock, or if there is no usable answer.
    pub(crate) async fn watch(
        client: Client,
        namespace: &str,
        lease_name: &str,
        stream: &StreamName,
        mut wait: impl FnMut(&str, Duration) -> ControlFlow<()>,
    ) -> Result<Option<Self>, LockError> {
        let api = Api::new(client, namespace);
        let mut known = Known::new(stream.clone());
        let mut first = None;
        loop {
            let Some(lease) = api.get(lease_name, REQUEST_TIMEOUT).await? else {
                return Ok(None);
            };
            let (now, wall) = (SystemClock.now(), SystemClock.wall());
            let silence = lease.contender_ttl() / 2;
            let proven = lease
                .date
                .and_then(|date| evidence::expiry(&lease, silence, date, now, wall));
            let foreign = (!lease.is_ours()).then(|| lease.metadata.clone());
            known.learn(now, wall, *lease)?;
            let Some((holder, since)) = known.held_since() else {
                return Ok(None);
            };
            let due = (since + silence).min(proven.unwrap_or(Moment::NEVER));
            let (first_seen, due) = *first.get_or_insert((since, due));
            if since != first_seen {
                return Err(Self::still_renews(holder));
            }
            let holder = holder.to_owned();
            let left = due.since(now);
            if due <= now || wait(&holder, left).is_break() {
                return Ok(Some(Self {
                    api,
                    known,
                    holder,
                    silence,
                    foreign,
                }));
            }
            SystemClock.sleep_until(now + left.min(POLL_INTERVAL)).await;
        }
    }

    /// The error for a lock that is not abandoned.
    pub(crate) fn still_renews(holder: &str) -> LockError {
        LockError::ActionRequired(format!(
            "{holder} still renews the lock, so it was not released. To end its leadership, stop that instance"
        ))
    }

    /// Frees the lock, as its holder would. The Lease keeps the fencing token, so the next one is higher.
    ///
    /// # Errors
    /// If the Lease has changed since, or if there is no usable answer.
    pub(crate) async fn release(self) -> Result<(), LockError> {
        let own = InstanceState::new(
            InstanceId::new(&self.holder)?,
            uuid::Uuid::new_v4().simple().to_string(),
        );
        let (now, wall) = (SystemClock.now(), SystemClock.wall());
        let mut write = match self.known.decide(now, wall, &own, Operation::Release, true) {
            Step::Write(write) => write,
            Step::Done(Err(error)) => return Err(error),
            _ => return Ok(()),
        };
        fail_work(&mut write.body, "somebody released the lock by hand");
        if let Some(metadata) = self.foreign {
            write.body.metadata = metadata;
        }
        let mut lease = self.api.update(&write.body, REQUEST_TIMEOUT).await?;
        if lease.is_none() {
            // The write may have conflicted with its own hedge, so read the result.
            lease = self.api.get(&write.body.metadata.name, REQUEST_TIMEOUT).await?;
        }
        // The release has succeeded if this holder is gone, even if another instance leads by now.
        if lease.is_some_and(|lease| lease.holder_who_may_act() != Some(&*self.holder)) {
            return Ok(());
        }
        Err(LockError::ActionRequired(
            "the Lease has changed in the meantime, so the lock was not released. `leasewarden status` shows who leads".to_owned(),
        ))
    }
}

/// Frees the lock if its holder ran in `container`, which has ended. Returns whether it did. `crash` is the reason of a crash, or `None`
/// for a stop.
///
/// # Errors
/// If there is no usable answer.
pub(crate) async fn release_crashed(
    client: &Client,
    namespace: &str,
    lease_name: &str,
    container: &str,
    crash: Option<&str>,
) -> Result<bool, LockError> {
    let api = Api::new(client.clone(), namespace);
    let mut sent = None;
    // A conflict may come from the dead holder's last write, from the next leader, or from a hedge of our own write.
    for _ in 0..3 {
        let Some(lease) = api.get(lease_name, REQUEST_TIMEOUT).await? else {
            return Ok(false);
        };
        let Some(release) = release_after_crash(&lease, container, crash, SystemClock.wall()) else {
            return Ok(sent == Some(lease.spec));
        };
        if api.update(&release, REQUEST_TIMEOUT).await?.is_some() {
            return Ok(true);
        }
        sent = Some(release.spec);
    }
    Err(LockError::Unknown(
        "the Lease changed each time before it could be released".to_owned(),
    ))
}
