//! Tracks whether an [`Election`](super::Election) can reach the store. `if_leader` waits here for the first result, and a
//! controller is restarted when an outage ends. No decision about the lock depends on this module.

use std::{sync::Mutex, time::Duration};

use futures_util::future::BoxFuture;
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;

use crate::{
    election::{observer::Observer, settings::Settings},
    lock::{LockError, LockService, Operation, StreamName, backend_of},
    support::mutex::lock,
};

/// Shorter failures do not restart the controller: its watches recover about as fast as a new controller would list its objects.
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
    /// Returns a token that is cancelled when this process next reaches the store after an outage, and before a new term begins.
    /// An outage through which the process has kept its leadership does not count.
    pub(super) fn next_recovery(&self) -> CancellationToken {
        lock(&self.recovery).clone()
    }

    fn failed(&self, since: Instant) {
        // A request may fail after the outage in which it was sent has ended. Do not count that outage again.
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

    /// Records the failures of the store's watch. A standby on Leases sends no request while the lock is held, so only the watch
    /// notices a short outage.
    async fn follow_watch(&self, locks: &dyn LockService) {
        let Some(store) = backend_of(locks) else { return };
        let mut down_since = store.watch_down_since();
        while let Ok(Some(since)) = down_since.wait_for(Option::is_some).await.map(|since| *since) {
            self.failed(since);
            if down_since.wait_for(Option::is_none).await.is_err() {
                break;
            }
            self.reached();
        }
    }
}

impl Observer for OutageTracker {
    fn standing_by<'a>(&'a self, settings: &'a Settings, _: &'a StreamName) -> BoxFuture<'a, ()> {
        Box::pin(self.follow_watch(&*settings.locks))
    }

    fn requested(&self, operation: Operation, began: Instant, error: Option<&LockError>) {
        match (operation, error) {
            (_, Some(error)) if !error.is_definite() => self.failed(began),
            (Operation::Acquire, _) => self.reached(),
            (Operation::Renew, None) => *lock(&self.failing_since) = None,
            _ => {}
        }
        // After an error, this process starts as a standby. After a grant, `mark_role_known` first waits until the term is
        // published.
        if error.is_some() {
            self.role_known.cancel();
        }
    }
}
