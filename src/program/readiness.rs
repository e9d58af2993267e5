//! The permissions without which `run` and `serve` are not ready. A standby is ready too, or a rolling update would never finish.

use tokio::join;

use super::label::Labeler;
use crate::{LockService, StreamName, election::Permissions};

#[derive(Debug, Default)]
pub(crate) struct Readiness {
    locks: Permissions,
    label: Permissions,
}

impl Readiness {
    /// Starts the checks. `serve` has no `stream`, because its clients name theirs later.
    pub(crate) fn start(
        locks: &dyn LockService,
        stream: Option<&StreamName>,
        labeler: Option<&Labeler>,
    ) -> Self {
        Self {
            locks: Permissions::check(locks, stream),
            label: labeler.map_or_default(Labeler::check_permissions),
        }
    }

    /// Fails with the reason why the process is not ready. If it leads the stream that was checked, a denial for that stream is ignored as stale.
    pub(crate) async fn check(&self, leads_checked_stream: bool) -> Result<(), String> {
        join!(self.locks.wait_briefly(), self.label.wait_briefly());
        let problem = self.locks.problem().filter(|_| !leads_checked_stream);
        problem.or_else(|| self.label.problem()).map_or(Ok(()), Err)
    }
}
