//! The read-only methods of a coordinator: the status of its streams in this process, and their leaders in the store.

use tokio::sync::watch;

use super::LeaderElectionCoordinator;
use crate::{
    election::StreamStatus,
    lock::{Holder, LockError, LockState, StreamName},
};

impl LeaderElectionCoordinator {
    /// Returns the status of a stream in this process. `None` if it is not registered.
    pub fn status(&self, stream: impl AsRef<str>) -> Option<StreamStatus> {
        let mut streams = self.streams();
        let entry = streams.entry(stream.as_ref()).ok()?;
        Some(entry.stream.status.borrow().clone())
    }

    /// Returns the status of each stream in this process, ordered by name.
    pub fn statuses(&self) -> Vec<StreamStatus> {
        let streams = self.streams();
        streams
            .entries
            .values()
            .map(|entry| entry.stream.status.borrow().clone())
            .collect()
    }

    /// Watches the status of a stream in this process. `None` if it is not registered.
    ///
    /// ```
    /// # use leasewarden::{LeaderElector, lock::InMemoryLockService};
    /// # use leasewarden::election::{DeploymentMode, LeaderElectionCoordinator, Role};
    /// # #[tokio::main(flavor = "current_thread", start_paused = true)]
    /// # async fn main() -> Result<(), Box<dyn std::error::Error>> {
    /// # let coordinator = LeaderElectionCoordinator::new(LeaderElector::new(InMemoryLockService::new()));
    /// # coordinator.register("orders", DeploymentMode::SingleLeader, |l| async move { l.stop_requested().await })?;
    /// # coordinator.start_all()?;
    /// let mut status = coordinator.watch("orders").ok_or("is not registered")?;
    /// status.wait_for(|status| status.role == Role::Leader).await?;
    /// # Ok(()) }
    /// ```
    pub fn watch(&self, stream: impl AsRef<str>) -> Option<watch::Receiver<StreamStatus>> {
        let mut streams = self.streams();
        let entry = streams.entry(stream.as_ref()).ok()?;
        Some(entry.stream.status.subscribe())
    }

    /// Asks the lock service who leads a stream now. `None` if nobody does, or if it is paused.
    ///
    /// # Errors
    /// [`LockError`] if the lock cannot be read.
    pub async fn leader(&self, stream: impl AsRef<str>) -> Result<Option<LockState>, LockError> {
        let state = self
            .elector
            .settings
            .locks
            .lock_state(&StreamName::new(stream)?)
            .await?;
        Ok(state.filter(|state| !Holder::of(&state.holder).is_pause()))
    }
}
