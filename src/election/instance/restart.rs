//! The part of an [`Instance`] that frees the lock of a holder that has died with an earlier start of this container.

use std::time::Duration;

use tokio::time::sleep;

use super::Instance;
use crate::{
    election::predecessors::{Container, Listed},
    lock::{InstanceId, LockError, LockRequest, Operation, WorkReport, send},
    support::{log::log, request_log::log_wait, telemetry::ELECTION},
};

/// Lets a standby win the freed lock. This container may crash again, and the kubelet would then wait 10 s before it restarts it.
const HEAD_START: Duration = Duration::from_millis(100);

impl Instance {
    fn container(&self) -> Option<&'static Container> {
        (self.settings.crash_takeover != Some(false)).then(Container::this)?
    }

    /// Lets the next start of this container release this call's lock. A minimum hold must outlast the container.
    pub(super) fn list_for_successor(&self) -> Option<Listed<'static>> {
        let container = self.container().filter(|_| self.settings.min_hold.is_zero())?;
        container.list(&self.stream, self.id.as_str())
    }

    /// Releases the lock in the name of `holder`, if that has provably ended. Returns whether it did. As any release, this changes nothing
    /// if another instance has the lock by now.
    pub(super) async fn release_predecessor(&self, holder: &str) -> Result<bool, LockError> {
        if !self
            .container()
            .is_some_and(|container| container.has_ended(&self.stream, holder))
        {
            return Ok(false);
        }
        let holder = InstanceId::new(holder)?;
        let request = LockRequest {
            report: Some(WorkReport::after_restart()),
            ..LockRequest::new(Operation::Release, &self.stream, &holder, self.settings.ttl)
        };
        send(&*self.settings.locks, request).await?;
        log!(info, target: ELECTION, %stream = self.stream, "{holder} crashed before this container restarted, so its lock is released");
        if !self.call.wait.is_zero() {
            log_wait(
                &self.stream,
                "this container has restarted, so other replicas get a head start",
            );
            sleep(HEAD_START).await;
        }
        Ok(true)
    }
}
