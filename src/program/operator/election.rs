//! If there are several replicas of the operator, one of them writes, and the others stand by.

use std::{pin::pin, time::Duration};

use kube::Config;

use super::context::Operator;
use crate::{
    LeaderElector, LeaseLockService,
    program::{admin::create_hidden, targets},
};

/// How long a stop waits until the lock of the election is released. Kubernetes kills a Pod after 30 s.
const RELEASE_LIMIT: Duration = Duration::from_secs(15);

/// Competes for the lock of the replicas until `stop` completes. Whenever this replica leads, it runs `write`.
pub(super) async fn elect<W: Future>(
    config: Config,
    operator: &Operator,
    name: &str,
    stop: impl Future<Output = ()> + Clone,
    write: impl Fn() -> W,
) -> Result<(), Box<dyn std::error::Error>> {
    let args = &operator.args;
    let namespace = args.leader_election_namespace.clone();
    let namespace = &namespace
        .or_else(|| std::env::var("POD_NAMESPACE").ok())
        .filter(|namespace| !namespace.is_empty())
        .unwrap_or_else(|| config.default_namespace.clone());
    let lease_name = &args.leader_election_lease_name;
    if crate::lease::lease_name(lease_name) != *lease_name {
        return Err(
            format!("--leader-election-lease-name: {lease_name:?} cannot be the name of a Lease").into(),
        );
    }
    let locks = LeaseLockService::builder(config).namespace(namespace).build()?;
    let elector = LeaderElector::new(locks)
        .name(name)?
        .ttl(args.leader_election_ttl);
    let mut stop = pin!(stop);
    tokio::select! {
        () = &mut stop => return Ok(()),
        () = create_hidden(operator.client.clone(), namespace, lease_name) => {}
    }
    loop {
        let leadership = tokio::select! {
            () = &mut stop => return Ok(()),
            leadership = elector.lead(lease_name) => leadership,
        };
        // The library has logged the problem. Somebody may solve it at any time.
        let Ok(leadership) = leadership else { continue };
        tracing::info!(target: targets::OPERATOR_RUN, "this replica writes the statuses now");
        let lost = leadership.run(write()).await.is_err();
        if tokio::time::timeout(RELEASE_LIMIT, leadership.release())
            .await
            .is_err()
        {
            tracing::warn!(
                target: targets::OPERATOR_RUN, "stopping before the lock is released. Another replica takes over when it has expired"
            );
        }
        if !lost {
            return Ok(());
        }
    }
}
