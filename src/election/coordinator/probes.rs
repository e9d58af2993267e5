//! A coordinator's liveness and readiness checks, for Kubernetes probes.

use std::{
    io,
    net::SocketAddr,
    sync::{
        Arc, Mutex,
        atomic::{AtomicBool, Ordering::Relaxed},
    },
};

use super::{
    Entry, LeaderElectionCoordinator, Registry, Role, liveness::Liveness, probe_thread::ProbeThread,
};
use crate::support::{mutex::lock, runtime};

/// The part of a coordinator that only its probes need.
#[derive(Default)]
pub(super) struct Probes {
    has_controller_failed: Arc<AtomicBool>,
    threads: Mutex<Vec<ProbeThread>>,
}

/// Handles to the state that the probes read. A [`ProbeThread`] needs them, because it cannot borrow the coordinator.
#[derive(Clone)]
pub(super) struct Health {
    streams: Arc<Mutex<Registry>>,
    liveness: Option<Arc<Liveness>>,
    has_controller_failed: Arc<AtomicBool>,
}

impl LeaderElectionCoordinator {
    /// Serves `/healthz` and `/readyz` for the probes of Kubernetes, until the coordinator is dropped. Returns the address that it listens on.
    ///
    /// `":8081"` stands for all addresses of IPv4 and IPv6, and `"127.0.0.1:8081"` for one. [Register](Self::register) a stream first, because a
    /// coordinator without streams is ready.
    ///
    /// The paths answer with 200 if [`is_alive`](Self::is_alive) or [`is_ready`](Self::is_ready) is true, and otherwise with 503 and the reason.
    /// They have a thread of their own, so they answer while your runtime is blocked. If you have a server already, call those two methods instead.
    ///
    /// # Errors
    /// The address is invalid or in use.
    pub fn serve_probes(&self, address: impl AsRef<str>) -> io::Result<SocketAddr> {
        let address = address.as_ref();
        let (thread, local) = ProbeThread::start(address, self.health()).map_err(|error| {
            let text = format!(
                "cannot serve the probes on {address:?}: {error}. Pass another address to `serve_probes`"
            );
            io::Error::new(error.kind(), text)
        })?;
        lock(&self.probes.threads).push(thread);
        Ok(local)
    }

    /// For a liveness probe: false if only a restart of this process helps. An outage of the store does not count.
    ///
    /// With a [watchdog](crate::LeaderElector::watchdog), this notices work that blocks its thread, and so keeps this process from competing.
    /// After a stall, the work has the longest of the watchdog, the TTL and the drain timeout to end, and to drop all clones of its
    /// [`Leadership`](crate::Leadership). If it takes longer, this is false until the work has ended and the clones are dropped. This is also
    /// false while the thread that renews the locks is blocked.
    pub fn is_alive(&self) -> bool {
        self.health().why_dead().is_none()
    }

    /// For a readiness probe: true until the coordinator is shut down. A standby is ready too. Otherwise a rolling update would
    /// wait forever.
    ///
    /// With Leases, Redis or MongoDB, the coordinator asks whether it may lead the first [`SingleLeader`](crate::DeploymentMode::SingleLeader) stream that you
    /// register, so do that before you serve probes. This is false until the answer, for at most 15 s. After a denial or a 401, it is false until you
    /// fix what the log names. So a rolling update stops before it has replaced the Pods that can lead. A later denial or outage changes nothing.
    pub fn is_ready(&self) -> bool {
        self.why_unready().is_none()
    }

    pub(crate) fn why_unready(&self) -> Option<String> {
        self.health().why_unready()
    }

    /// Makes [`is_alive`](Self::is_alive) false for good, because the controller of an election has failed.
    pub(in crate::election) fn fail_liveness(&self) {
        self.probes.has_controller_failed.store(true, Relaxed);
    }

    fn health(&self) -> Health {
        Health {
            streams: Arc::clone(&self.streams),
            liveness: self.liveness.clone(),
            has_controller_failed: Arc::clone(&self.probes.has_controller_failed),
        }
    }
}

impl Health {
    pub(super) fn why_dead(&self) -> Option<&'static str> {
        if !runtime::is_alive() {
            Some(runtime::STOPPED)
        } else if self.liveness.as_deref().is_some_and(Liveness::has_stuck_work) {
            Some("work that has stalled does not end. Restart the replica")
        } else if self.has_controller_failed.load(Relaxed) {
            Some("the controller has failed. Restart the replica")
        } else {
            None
        }
    }

    pub(super) fn why_unready(&self) -> Option<String> {
        let streams = lock(&self.streams);
        if streams.shutdown.has_begun() {
            return Some("stopping".to_owned());
        }
        let (name, permissions) = streams.permissions.as_ref()?;
        // Ignore a denial while this process leads the checked stream. The check retries with backoff, so its denial may be stale.
        let leads = |entry: &Entry| entry.stream.status.borrow().role == Role::Leader;
        permissions
            .problem()
            .filter(|_| !streams.entries.get(name).is_some_and(leads))
    }

    /// Gives a check of the permissions that has just begun a moment to finish.
    pub(super) async fn wait_briefly(&self) {
        let wait = lock(&self.streams)
            .permissions
            .as_ref()
            .map(|(_, permissions)| permissions.wait_briefly());
        if let Some(wait) = wait {
            wait.await;
        }
    }
}

#[cfg(test)]
mod tests;
