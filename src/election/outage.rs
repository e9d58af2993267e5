//! What an [`Election`](super::Election) knows about its connection to the store: whether it has had a first answer, and when an outage
//! has ended. No decision about the lock depends on it.

use std::{future::pending, sync::Mutex, time::Duration};

use tokio::time::Instant;
use tokio_util::sync::CancellationToken;

use super::instance::Instance;
use crate::{
    lock::{LockError, Notes, Operation},
    support::mutex::lock,
};

/// A watch recovers from a shorter failure about as soon as a new one would have listed its objects.
const OUTAGE_MIN: Duration = Duration::from_secs(2);

#[derive(Default)]
pub(super) struct OutageTracker {
    /// Cancelled once it is known whether this process begins as the leader.
    pub(super) role_known: CancellationToken,
    failing_since: Mutex<Option<Instant>>,
    last_reached: Mutex<Option<Instant>>,
    recovery: Mutex<CancellationToken>,
}

impl OutageTracker {
    /// Is cancelled when this process next reaches the store after an outage, unless it has led throughout. That happens before it leads.
    pub(super) fn next_recovery(&self) -> CancellationToken {
        lock(&self.recovery).clone()
    }

    pub(super) fn record(&self, operation: Operation, began: Instant, error: Option<&LockError>) {
        match (operation, error) {
            (_, Some(error)) if !error.is_definite() => self.failed(began),
            (Operation::Acquire, _) => self.reached(),
            (Operation::Renew, None) => *lock(&self.failing_since) = None,
            _ => {}
        }
        // A grant settles it only when work can begin.
        if error.is_some() {
            self.role_known.cancel();
        }
    }

    fn failed(&self, since: Instant) {
        // A request that was sent during an outage may fail after its end.
        let since = lock(&self.last_reached).map_or(since, |reached| reached.max(since));
        lock(&self.failing_since).get_or_insert(since);
    }

    fn reached(&self) {
        *lock(&self.last_reached) = Some(Instant::now());
        let since = lock(&self.failing_since).take();
        if since.is_some_and(|since| since.elapsed() >= OUTAGE_MIN) {
            std::mem::take(&mut *lock(&self.recovery)).cancel();
        }
    }
}

impl Instance {
    /// A standby on Leases sends nothing until the lock expires, so only its watch notices a shorter outage. Never completes.
    pub(super) async fn follow_outages(&self) {
        if let Some((outage_tracker, Notes(store))) = self
            .elector
            .outage_tracker
            .as_ref()
            .zip(self.elector.locks.notes())
        {
            let mut down_since = store.watch_down_since();
            while let Ok(Some(since)) = down_since.wait_for(Option::is_some).await.map(|since| *since) {
                outage_tracker.failed(since);
                if down_since.wait_for(Option::is_none).await.is_err() {
                    break;
                }
                outage_tracker.reached();
            }
        }
        pending::<()>().await;
    }
}
