//! If there are several replicas of the operator, one of them writes, and the others stand by.

use std::{future::pending, sync::Arc, time::Duration};

use futures_util::FutureExt;
use tokio::time::timeout;

use super::{context::Context, controller::StopSignal};
use crate::{
    LeaderElector, LeaseLockService, StreamName,
    election::{Call, Permissions, StopReason},
    program::{admin::create_hidden, observe::connection::Connection, targets, usage::usage},
};

/// How long a stop waits until the lock of the election is released. Kubernetes kills a Pod after 30 s.
const RELEASE_TIMEOUT: Duration = Duration::from_secs(15);

/// This replica's part in the election.
pub(super) struct Candidate {
    elector: LeaderElector,
    namespace: String,
    stream: StreamName,
    pub(super) permissions: Permissions,
}

impl Candidate {
    /// Starts to check the permissions, but does not compete yet.
    pub(super) fn new(context: &Context, name: &str) -> anyhow::Result<Self> {
        let args = &context.args;
        let config = context.config.clone();
        let namespace = args.leader_election_namespace.clone();
        let namespace = namespace
            .or_else(|| std::env::var("POD_NAMESPACE").ok())
            .filter(|namespace| !namespace.is_empty())
            .unwrap_or_else(|| config.default_namespace.clone());
        let lease_name = &args.leader_election_lease_name;
        if crate::lease::lease_name(lease_name) != *lease_name {
            return Err(usage(format!(
                "--leader-election-lease-name: {lease_name:?} cannot be the name of a Lease"
            )));
        }
        let locks = LeaseLockService::builder(config).namespace(&namespace).build()?;
        let stream = StreamName::new(lease_name)?;
        Ok(Self {
            permissions: Permissions::check(&locks, Some(&stream)),
            elector: LeaderElector::new(locks)
                .name(name)?
                .ttl(args.leader_election_ttl),
            namespace,
            stream,
        })
    }
}

/// Competes for the lock of the replicas until `shutdown`. Whenever this replica leads, it runs `write`.
pub(super) async fn elect<W: Future>(
    context: &Context,
    candidate: &Candidate,
    shutdown: StopSignal,
    write: impl Fn(StopSignal) -> W,
) {
    let Candidate {
        elector,
        namespace,
        stream,
        ..
    } = candidate;
    // Bypass `Requests`: if the Lease exists, the operator needs no `create` permission, so a refusal must not affect readiness.
    let client = context.connection.client(Connection::send);
    tokio::select! {
        () = shutdown.clone() => return,
        () = create_hidden(client, namespace, stream.as_str()) => {}
    }
    while let Some(answer) = elector
        .lead_unless(stream, Call::default(), shutdown.clone())
        .await
    {
        // The elector has logged the error. Keep trying, because an administrator may fix the cause at any time.
        let Ok(leadership) = answer else { continue };
        tracing::info!(target: targets::OPERATOR_RUN, "this replica writes the statuses now");
        let stop = Arc::clone(leadership.stop());
        let forward_shutdown = async {
            shutdown.clone().await;
            elector.shared.releases.begin_shutdown();
            stop.request(StopReason::Shutdown);
            pending::<()>().await;
        };
        let requested = Arc::clone(&stop);
        let requested = async move { requested.requested().await };
        tokio::select! {
            biased;
            () = forward_shutdown => {}
            _ = leadership.run(write(requested.boxed().shared())) => {}
        }
        if timeout(RELEASE_TIMEOUT, leadership.release()).await.is_err() {
            tracing::warn!(
                target: targets::OPERATOR_RUN,
                "stopping before the lock is released. Another replica takes over when it has expired"
            );
        }
        if stop.has(StopReason::Shutdown) {
            break;
        }
    }
}
