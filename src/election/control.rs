//! The methods of [`LeaderElector`] that move and pause streams. They work from any process that can reach the locks.

use std::{sync::Arc, time::Duration};

use tokio::time::sleep;

use super::elector::LeaderElector;
use crate::{
    lock::{LockError, LockState, StreamName, Ttl},
    placement::commands::Command,
    support::{log::log, telemetry::ELECTION},
};

/// [This guide](https://github.com/leasewarden/leasewarden/blob/main/docs/spread.md) says which leaders obey these methods. All of them
/// return [`LockError::ActionRequired`] if the stream is unknown, or if the lock service has no [`notes`](crate::LockService::notes).
impl LeaderElector {
    /// Asks the leader of `stream` to finish its work and hand over, and returns the next leader. `to` is the name of one of the
    /// [`standbys`](Self::standbys). Without it, any standby may take over. If there is none, the same replica leads again.
    ///
    /// This stops at most one leader. If `to` already leads, it stops none.
    ///
    /// # Errors
    /// [`LockError::ActionRequired`] if nobody leads, if the stream is paused, if `to` is not exactly one standby, or if that one does not
    /// take over.
    /// [`LockError::Unknown`] if it has no new leader after `timeout`. It may still move then.
    ///
    /// # Cancellation
    /// If you drop the future, the stream may still move once.
    pub async fn transfer(
        &self,
        stream: impl AsRef<str>,
        to: Option<&str>,
        timeout: Duration,
    ) -> Result<LockState, LockError> {
        let stop = sleep(timeout);
        let warn = |text: String| log!(warn, target: ELECTION, "{text}");
        self.command(stream.as_ref())
            .await?
            .transfer(to, stop, warn)
            .await
    }

    /// Asks the leader of `stream` to finish its work, and then keeps everybody from leading it: for `length`, or until you
    /// [`resume`](Self::resume) it. The pause outlasts this process. The lock shows `reason` and this elector's [`name`](Self::name).
    ///
    /// ```
    /// # use std::time::Duration;
    /// # use leasewarden::{LeaderElector, lock::InMemoryLockService};
    /// # use leasewarden::election::{DeploymentMode, LeaderElectionCoordinator, Role};
    /// # #[tokio::main(flavor = "current_thread", start_paused = true)]
    /// # async fn main() -> Result<(), Box<dyn std::error::Error>> {
    /// # let elector = LeaderElector::new(InMemoryLockService::new());
    /// # let coordinator = LeaderElectionCoordinator::new(elector.clone());
    /// # coordinator.register("orders", DeploymentMode::SingleLeader, |l| async move { l.stop_requested().await })?;
    /// # coordinator.start_all()?;
    /// # coordinator.watch("orders").ok_or("is not registered")?.wait_for(|status| status.role == Role::Leader).await?;
    /// elector.pause("orders", "schema migration", None, Duration::from_secs(60)).await?;
    /// // Nobody leads orders now.
    /// elector.resume("orders").await?;
    /// # Ok(()) }
    /// ```
    ///
    /// # Errors
    /// [`LockError::ActionRequired`] if it is already paused for another reason, or by somebody else for longer. [`LockError::Unknown`] if the leader has not stopped
    /// after `timeout`.
    ///
    /// # Cancellation
    /// If you drop the future, the stream may or may not be paused.
    pub async fn pause(
        &self,
        stream: impl AsRef<str>,
        reason: &str,
        length: Option<Duration>,
        timeout: Duration,
    ) -> Result<(), LockError> {
        let length = length.map_or(Ok(Ttl::MAX), Ttl::new)?;
        let stop = sleep(timeout);
        self.command(stream.as_ref())
            .await?
            .pause(reason, length, stop)
            .await
    }

    /// Ends the [`pause`](Self::pause) of `stream`. Returns false if it was not paused. This never releases the lock of a leader.
    ///
    /// # Errors
    /// [`LockError::ActionRequired`] if the operator holds the pause for `spec.paused`. [`LockError::Unknown`] if it may still be paused.
    pub async fn resume(&self, stream: impl AsRef<str>) -> Result<bool, LockError> {
        let ended = self.command(stream.as_ref()).await?.resume(false).await?;
        Ok(ended.is_some())
    }

    /// The names of the replicas that stand by for `stream`. Only those that [`spread`](super::LeaderElectionCoordinator::spread) are
    /// known. `None` if no replica of the stream does.
    ///
    /// # Errors
    /// [`LockError::Unknown`] if the store does not answer.
    pub async fn standbys(&self, stream: impl AsRef<str>) -> Result<Option<Vec<String>>, LockError> {
        Ok(self.command(stream.as_ref()).await?.standbys())
    }

    pub(crate) async fn command(&self, stream: &str) -> Result<Command, LockError> {
        Command::new(
            Arc::clone(&self.settings.locks),
            StreamName::new(stream)?,
            &self.settings.name,
        )
        .await
    }
}
