//! The end of a [`Leadership`]: its release, and the drop of its last clone.

use std::time::Duration;

use tokio::time::sleep;
use tokio_util::task::AbortOnDropHandle;

use super::{Leadership, Shared, WeakLeadership};
use crate::{
    election::{StopReason, exit},
    lock::StreamName,
    support::{log::log, telemetry::ELECTION},
};

/// A release that waits longer than this for a clone logs a warning.
const CLONE_WARNING_DELAY: Duration = Duration::from_secs(5);

impl Leadership {
    /// Releases the lock, so that another process can lead at once. Call it before your program exits. A drop only begins the
    /// release, and an exit of the process waits at most a second for that.
    ///
    /// This asks the other clones to [stop](Self::stop_requested), waits until they are dropped, and then releases the lock. If the API
    /// server does not answer, it gives up after a TTL, when the lock has expired anyway.
    ///
    /// Inside [`run`](Self::run) or the work of a [coordinator](crate::LeaderElectionCoordinator), this only asks to stop, and returns at
    /// once. The lock is never released before that work has ended.
    ///
    /// # Cancellation
    /// If you drop the future, the lock is still released.
    pub async fn release(self) {
        self.stop().request(StopReason::Released);
        if self.runs_caller() {
            return;
        }
        let released = self.0.released.clone();
        let stream = self.0.stream.clone();
        let weak = self.downgrade();
        let runtime = self.0.locks.clock().runtime();
        drop(self);
        // Spawn the warning on the store's runtime, because the caller's runtime may have no timers.
        let _warning = weak
            .clones_exist()
            .then(|| AbortOnDropHandle::new(runtime.spawn(warn_of_lingering_clone(weak, stream))));
        released.cancelled().await;
    }

    /// Lets an exit of the process wait for the release. Dropping the last clone does this too.
    pub(in crate::election) fn delay_exit(&self) {
        self.0.delay_exit();
    }
}

impl Drop for Leadership {
    fn drop(&mut self) {
        if std::thread::panicking() {
            self.suspect_failure("panicked");
        }
    }
}

impl Shared {
    fn delay_exit(&self) {
        // A lost lock is free soon anyway, and its store is probably down.
        if self.state.borrow().is_valid(self.locks.clock().now()) {
            exit::wait_for(&self.released);
        }
    }
}

impl Drop for Shared {
    fn drop(&mut self) {
        self.stop.signal.cancel();
        self.delay_exit();
    }
}

async fn warn_of_lingering_clone(leadership: WeakLeadership, stream: StreamName) {
    sleep(CLONE_WARNING_DELAY).await;
    if leadership.clones_exist() {
        log!(warn, target: ELECTION, %stream, "the release of {stream} still waits for a clone of the Leadership. Drop each clone when its work has ended");
    }
}
