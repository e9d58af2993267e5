//! `leasewarden selftest`: acquires, reads and releases a lock, with the permissions of the user or service account that runs it.

use std::time::Duration;

use anyhow::{Context, bail};
use tokio::time::Instant;

use crate::{
    InstanceId, LeaseLockService, LockError, LockService, LockState, StreamName, Ttl,
    program::{
        options::config::{Cluster, not_empty},
        print::step,
        usage::usage,
    },
};

const STREAM: &str = "leasewarden-selftest";
/// Longer than the TTL of a lock that a killed selftest left behind.
const TIMEOUT: Duration = Duration::from_secs(60);
const RETRY_INTERVAL: Duration = Duration::from_secs(1);

/// Check that locks work in your cluster.
///
/// Acquires, reads and releases a lock for the stream leasewarden-selftest, as your
/// programs do, and prints each step. `helm test` runs this too.
///
/// It needs these permissions on leases.coordination.k8s.io in the namespace:
///
///   create
///   get and update of the Lease leasewarden-selftest
///
/// The Lease is not deleted, so that the next run can use it again.
///
/// Exit codes: 0 if locks work, 1 if they do not, 2 for wrong usage.
#[derive(Debug, clap::Args)]
#[command(verbatim_doc_comment)]
pub(crate) struct Args {
    /// The namespace of the Lease. Default: the namespace of the kubeconfig or the service account.
    #[arg(long, short = 'n', env = "LEASEWARDEN_NAMESPACE", value_name = "NAME", value_parser = not_empty)]
    namespace: Option<String>,

    #[command(flatten)]
    cluster: Cluster,
}

pub(crate) async fn run(args: Args) -> anyhow::Result<()> {
    if std::env::var("LEASEWARDEN_STORE").is_ok_and(|store| store.trim() != "kubernetes") {
        return Err(usage(
            "LEASEWARDEN_STORE is set, but selftest works only with Leases. Unset it, or use `leasewarden doctor`",
        ));
    }
    let config = args.cluster.config().await?;
    let namespace = args.namespace.unwrap_or_else(|| config.default_namespace.clone());
    let client = crate::cluster::client(&config)?;
    crate::program::admin::create_hidden(client, &namespace, STREAM).await;
    let locks = LeaseLockService::builder(config).namespace(&namespace).build()?;

    let stream = StreamName::new(STREAM)?;
    let me = InstanceId::unique(STREAM)?;
    let begun = Instant::now();
    let grant = loop {
        let problem = match locks.try_acquire(&stream, &me, Ttl::DEFAULT).await {
            Ok(grant) => break grant,
            Err(error @ LockError::ActionRequired(_)) => bail!(error),
            Err(error) => error,
        };
        if begun.elapsed() > TIMEOUT {
            bail!("could not acquire Lease {namespace}/{STREAM} within {TIMEOUT:?}: {problem}");
        }
        step(&format!("waiting: {problem}"))?;
        tokio::time::sleep(RETRY_INTERVAL).await;
    };
    let token = grant.token.context("the lock has no fencing token")?;
    step(&format!(
        "acquired Lease {namespace}/{STREAM} with fencing token {token}"
    ))?;

    let state = locks.lock_state(&stream).await?;
    let shows_it = |state: &LockState| state.holder == me.as_str() && state.token == Some(token);
    if !state.as_ref().is_some_and(shows_it) {
        bail!("acquired the lock, but the Lease shows {state:?}");
    }
    step(&format!("read it: held by {me}"))?;

    locks.release(&stream, &me).await?;
    step("released it")?;
    Ok(())
}
