//! A coordinator's liveness and readiness checks, for Kubernetes probes.

use super::{Entry, LeaderElectionCoordinator};
use crate::{
    election::{Role, liveness::Liveness},
    support::runtime,
};

impl LeaderElectionCoordinator {
    /// For a liveness probe: false if only a restart of this process helps. An outage of the store does not count.
    ///
    /// With a [watchdog](crate::LeaderElector::watchdog), this notices work that blocks its thread, and so keeps this process from competing.
    /// After a stall, the work has the longest of the watchdog, the TTL and the drain timeout to end, and to drop all clones of its
    /// [`Leadership`](crate::Leadership). Then this is false until it has done so. It is also false while the thread that renews the locks is blocked.
    pub fn is_alive(&self) -> bool {
        let liveness = self.elector.liveness.as_deref();
        runtime::is_alive() && !liveness.is_some_and(Liveness::has_stuck_work)
    }

    /// For a readiness probe: true until the coordinator is shut down. A standby is ready too. Otherwise a rolling update would
    /// wait forever.
    ///
    /// On Kubernetes, the coordinator asks whether it may lead the first [`SingleLeader`](crate::DeploymentMode::SingleLeader) stream that you
    /// register, so do that before you serve probes. This is false until the answer, for at most 15 s. After a denial, it is false until you
    /// grant what the log names. So a rolling update stops before it has replaced the Pods that can lead. A later denial or outage changes nothing.
    pub fn is_ready(&self) -> bool {
        let streams = self.streams();
        let may_lead = streams.permissions.as_ref().is_none_or(|(name, permissions)| {
            // The check retries with backoff, so its denial may be stale. Leading the stream shows that the permission has been
            // granted.
            let leads = |entry: &Entry| entry.stream.status.borrow().role == Role::Leader;
            permissions.problem().is_none() || streams.entries.get(name).is_some_and(leads)
        });
        may_lead && !streams.shutdown.has_begun()
    }
}

#[cfg(test)]
mod tests;
