//! Options that several subcommands have, and how their values are read.

use std::{path::PathBuf, time::Duration};

use anyhow::anyhow;
use jiff::{Span, SpanRelativeTo};

use crate::{
    LeaseLockService, Ttl,
    cluster::{ClusterError, find, log_in},
    lease::Naming,
    program::{print::without_secrets, targets, usage::usage},
};

/// The options of every subcommand that talks to a cluster.
#[derive(Debug, clap::Args)]
pub(crate) struct Cluster {
    /// The kubeconfig to use. Default: $KUBECONFIG, then ~/.kube/config, then the Pod's service account.
    #[arg(long, value_name = "FILE")]
    pub(crate) kubeconfig: Option<PathBuf>,

    /// The kubeconfig context to use. Default: the current context.
    #[arg(long, value_name = "NAME", value_parser = not_empty)]
    pub(crate) context: Option<String>,
}

impl Cluster {
    /// Uses the given file and context, or else the environment.
    pub(crate) async fn config(&self) -> anyhow::Result<kube::Config> {
        let is_chosen = self.kubeconfig.is_some() || self.context.is_some();
        match find(self.kubeconfig.clone(), self.context.clone()).await {
            Ok(config) => Ok(log_in(config).await?),
            Err(error) if is_chosen => Err(usage(format!("{error}. Correct --kubeconfig or --context"))),
            Err(error) => Err(error.into()),
        }
    }
}

/// The options of every subcommand that works with locks.
#[derive(Debug, clap::Args)]
pub(crate) struct Locks {
    /// The namespace of the Leases. Default: the namespace of the kubeconfig or the service account.
    #[arg(long, short = 'n', env = "LEASEWARDEN_NAMESPACE", value_name = "NAME", value_parser = not_empty)]
    pub(crate) namespace: Option<String>,

    /// The prefix of the Leases' names, if your programs set one. With different prefixes, several applications in a namespace can use
    /// the same stream names. In Redis, it is the start of the keys.
    #[arg(long, env = "LEASEWARDEN_NAME_PREFIX", value_name = "PREFIX", value_parser = not_empty)]
    pub(crate) name_prefix: Option<String>,

    /// Name the Lease exactly as the stream, such as 80807133.example.com, to share it with another library. Otherwise, a name with a dot
    /// or with more than 52 characters is changed. Once a replica has led with this option, only run and serve need it.
    #[arg(long, env = "LEASEWARDEN_EXACT_NAME")]
    pub(crate) exact_name: bool,

    #[command(flatten)]
    pub(crate) cluster: Cluster,
}

impl Locks {
    /// The cluster, with the chosen namespace as its default, and how its Leases are named.
    pub(crate) async fn config(&self) -> anyhow::Result<(kube::Config, Naming)> {
        let naming = Naming::new(self.name_prefix.as_deref(), self.exact_name)?;
        let mut config = self.cluster.config().await.map_err(|error| {
            if error.is::<ClusterError>() {
                anyhow!("{error}. If you have no cluster, use --store local, or --store with a URL of Redis or MongoDB")
            } else {
                error
            }
        })?;
        if let Some(namespace) = &self.namespace {
            config.default_namespace.clone_from(namespace);
        }
        Ok((config, naming))
    }

    /// Sets up the lock service. This sends no request to the API server yet.
    pub(crate) async fn connect(&self) -> anyhow::Result<LeaseLockService> {
        let (config, naming) = self.config().await?;
        tracing::info!(
            target: targets::CLI_CONFIG, store = without_secrets(&config.cluster_url.to_string()),
            namespace = config.default_namespace,
            name_prefix = naming.prefix(),
            exact_name = (naming == Naming::Exact).then_some(true),
            "the locks are in Kubernetes"
        );
        Ok(LeaseLockService::builder(config).naming(&naming).build()?)
    }
}

/// For options that choose a lock. A script may pass `--context "$CONTEXT"` without that variable, and the default would be another lock.
pub(crate) fn not_empty(text: &str) -> Result<String, &'static str> {
    if text.is_empty() {
        return Err("it is empty. To use the default, leave the option out");
    }
    Ok(text.to_owned())
}

pub(crate) fn duration(text: &str) -> Result<Duration, String> {
    // Zero needs no unit, as in kubectl.
    let text = if text.trim() == "0" { "0s" } else { text.trim() };
    let duration = text
        .parse()
        .and_then(|span: Span| span.to_duration(SpanRelativeTo::days_are_24_hours()))
        .map_err(|_| "write a duration with its unit, such as 15s, 1m30s or 1d".to_owned())?;
    Duration::try_from(duration).map_err(|_| "it must not be negative".to_owned())
}

pub(crate) fn ttl(text: &str) -> Result<Ttl, String> {
    Ttl::new(duration(text)?).map_err(|e| e.to_string())
}
