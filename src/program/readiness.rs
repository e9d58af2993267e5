//! The permissions without which `run` and `serve` are not ready. A standby is ready too, or a rolling update would never finish.

use tokio::join;

use crate::{LockService, StreamName, election::Permissions};

#[derive(Debug, Clone, Default)]
pub(crate) struct Readiness {
    locks: Permissions,
    label: Permissions,
}

impl Readiness {
    /// Starts the checks. `serve` has no `stream`, because its clients name theirs later.
    pub(crate) fn start(locks: &dyn LockService, stream: Option<&StreamName>, label: Permissions) -> Self {
        Self {
            locks: Permissions::check(locks, stream),
            label,
        }
    }

    /// Fails with the reason why the process is not ready. If it leads the stream that was checked, a denial for that stream is ignored as stale.
    pub(crate) async fn check(&self, leads_checked_stream: bool) -> Result<(), String> {
        join!(self.locks.wait_briefly(), self.label.wait_briefly());
        let problem = self.locks.problem().filter(|_| !leads_checked_stream);
        // Anybody may ask the probe, so leave out the API server's reply. That of an admission policy can quote the Pod.
        let label = self
            .label
            .problem()
            .map(|_| "cannot label this Pod yet. See the log".to_owned());
        problem.or(label).map_or(Ok(()), Err)
    }
}
