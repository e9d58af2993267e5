//! If there are several replicas of the operator, one of them writes, and the others stand by.

use std::{pin::pin, sync::Arc, time::Duration};

use anyhow::{Context as _, ensure};

use super::{context::Context, controller::Controllers};
use crate::{
    DeploymentMode, LeaderElectionCoordinator, LeaderElector, LeaseLockService,
    election::{StreamStatus, WorkEnd},
    lease::lease_name,
    program::{admin::create_hidden, observe::connection::Connection, targets, usage::usage},
};

/// How long a shutdown waits for the running reconciles and the release of the lock. Kubernetes kills a Pod after 30 s.
const SHUTDOWN_TIMEOUT: Duration = Duration::from_secs(25);

/// This replica's part in the election.
pub(super) struct Candidate {
    pub(super) coordinator: LeaderElectionCoordinator,
    namespace: String,
}

impl Candidate {
    /// Starts to check the permissions, but does not compete yet.
    pub(super) fn new(controllers: &Arc<Controllers>, name: &str) -> anyhow::Result<Self> {
        let (args, config) = (&controllers.context.args, &controllers.context.config);
        let namespace = args.leader_election_namespace.clone();
        let namespace = namespace
            .or_else(|| std::env::var("POD_NAMESPACE").ok())
            .filter(|namespace| !namespace.is_empty())
            .unwrap_or_else(|| config.default_namespace.clone());
        let lease = &args.leader_election_lease_name;
        if lease_name(lease) != *lease {
            return Err(usage(format!(
                "--leader-election-lease-name: {lease:?} cannot be the name of a Lease"
            )));
        }
        let locks = LeaseLockService::builder(config.clone())
            .namespace(&namespace)
            .build()?;
        let elector = LeaderElector::new(locks)
            .name(name)?
            .ttl(args.leader_election_ttl);
        // The controllers have a shorter timeout for their reconciles.
        let elector = elector.drain_timeout(SHUTDOWN_TIMEOUT);
        // A pause of this lock would stop the operator for all teams, and `spec.paused` would make it hand over without end.
        let coordinator = LeaderElectionCoordinator::without_placement(elector);
        let controllers = Arc::clone(controllers);
        coordinator.register(lease, DeploymentMode::SingleLeader, move |leadership| {
            tracing::info!(target: targets::OPERATOR_RUN, "this replica writes the statuses now");
            let controllers = Arc::clone(&controllers);
            async move { controllers.run(leadership.stop_requested()).await }
        })?;
        Ok(Self {
            coordinator,
            namespace,
        })
    }

    /// Competes until `stop` completes. The controllers run whenever this replica leads.
    pub(super) async fn run(&self, context: &Context, stop: impl Future<Output = ()>) -> anyhow::Result<()> {
        let (mut stop, lease) = (pin!(stop), &context.args.leader_election_lease_name);
        // Bypass `Requests`: if the Lease exists, the operator needs no `create` permission, so a refusal must not affect readiness.
        let client = context.connection.client(Connection::send);
        tokio::select! {
            () = &mut stop => return Ok(()),
            () = create_hidden(client, &self.namespace, lease) => {}
        }
        self.compete(lease, stop).await
    }

    async fn compete(&self, lease: &str, stop: impl Future<Output = ()>) -> anyhow::Result<()> {
        self.coordinator.start_all()?;
        let status = self.coordinator.watch(lease);
        let mut status = status.context("the election is not registered")?;
        // After a panic, the caches may be wrong. So exit, and let Kubernetes restart the container.
        let is_panic = |status: &StreamStatus| matches!(status.last_end, Some(WorkEnd::Panicked(_)));
        let has_panicked = tokio::select! {
            () = stop => false,
            _ = status.wait_for(is_panic) => true,
        };
        if self.coordinator.shutdown(SHUTDOWN_TIMEOUT).await.is_err() {
            tracing::warn!(
                target: targets::OPERATOR_RUN,
                "stopping before the lock is released. Another replica takes over when it has expired"
            );
        }
        ensure!(
            !has_panicked,
            "a reconcile has panicked. Please report that, with the log"
        );
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use std::future::pending;

    use super::*;
    use crate::{Leadership, lock::InMemoryLockService};

    async fn reconcile(_: Leadership) {
        panic!("a bug");
    }

    #[tokio::test(start_paused = true)]
    async fn a_panic_of_the_controllers_ends_the_election() {
        let elector = LeaderElector::new(InMemoryLockService::new());
        let coordinator = LeaderElectionCoordinator::without_placement(elector);
        coordinator
            .register("operator", DeploymentMode::SingleLeader, reconcile)
            .unwrap();
        let candidate = Candidate {
            coordinator,
            namespace: String::new(),
        };
        let election = candidate.compete("operator", pending());
        let result = tokio::time::timeout(Duration::from_mins(10), election).await;
        let error = result.unwrap().unwrap_err().to_string();
        assert!(error.contains("has panicked"), "{error}");
    }
}
