//! Setting up a [`LeaseLockService`].

use std::{fmt, sync::Arc};

use tokio_util::task::AbortOnDropHandle;

use super::{
    api::Api,
    by_name::NamedWatches,
    name::{Naming, is_namespace},
    notes::NoteLeases,
    service::LeaseLockService,
};
use crate::{
    cluster::{ClusterError, clients},
    lock::{Clock, SystemClock},
};

impl LeaseLockService {
    /// Uses the cluster and the namespace that kubectl would use: see [`cluster::config`](crate::cluster::config).
    ///
    /// # Errors
    /// [`ConnectError`] if there is no cluster, or if it cannot be used. This sends no request to the API server
    /// yet, so a wrong address causes an error only when you use the service.
    pub async fn connect() -> Result<Self, ConnectError> {
        Self::builder(crate::cluster::config().await?).build()
    }

    /// Sets up a service for another cluster, namespace or prefix.
    ///
    /// ```no_run
    /// # async fn example() -> Result<(), Box<dyn std::error::Error>> {
    /// use leasewarden::{LeaseLockService, cluster};
    ///
    /// let config = cluster::config().await?; // or your own `leasewarden::kube::Config`
    /// let locks = LeaseLockService::builder(config).namespace("shop").name_prefix("billing").build()?;
    /// # Ok(()) }
    /// ```
    pub fn builder(config: kube::Config) -> LeaseLockServiceBuilder {
        LeaseLockServiceBuilder {
            config,
            prefix: None,
            is_exact: false,
            clock: Arc::new(SystemClock),
        }
    }

    /// Starts to watch the Leases in the namespace of the clients.
    pub(super) fn start(
        [client, for_named_watches]: [kube::Client; 2],
        server: &str,
        naming: Naming,
        clock: Arc<dyn Clock>,
    ) -> Self {
        let mut service = Self {
            server: server.into(),
            process: super::stream::process_id(),
            api: Api::new(client.clone(), client.default_namespace()).into(),
            notes: NoteLeases::new(naming.clone(), Arc::clone(&clock)).into(),
            naming,
            announced: Arc::default(),
            named_watches: NamedWatches::new(for_named_watches, Arc::clone(&clock)).into(),
            clock,
            streams: Arc::default(),
            recent: Arc::default(),
            first_leases: tokio::sync::watch::Sender::default(),
            is_watch_forbidden: Arc::default(),
            watch: None,
        };
        let watching = service.clone().run_watches(client);
        let watching = service.clock.runtime().spawn(watching);
        service.watch = Some(Arc::new(AbortOnDropHandle::new(watching)));
        service
    }
}

/// Sets up a [`LeaseLockService`]. Create one with [`LeaseLockService::builder`], which has an example.
#[derive(Clone)]
#[must_use]
pub struct LeaseLockServiceBuilder {
    config: kube::Config,
    prefix: Option<String>,
    is_exact: bool,
    clock: Arc<dyn Clock>,
}

impl fmt::Debug for LeaseLockServiceBuilder {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("LeaseLockServiceBuilder")
            .field("namespace", &self.config.default_namespace)
            .field("prefix", &self.prefix)
            .field("is_exact", &self.is_exact)
            .finish_non_exhaustive()
    }
}

impl LeaseLockServiceBuilder {
    /// Sets the namespace of the Leases. Default: that of the [`Config`](kube::Config), which is the namespace of the kubeconfig's
    /// context or of the Pod.
    pub fn namespace(mut self, namespace: impl Into<String>) -> Self {
        self.config.default_namespace = namespace.into();
        self
    }

    /// Names the Leases `PREFIX.STREAM`, so that several applications can use the same stream names in one namespace. Default:
    /// no prefix.
    ///
    /// Use the same prefix in all replicas. Otherwise they use different locks, and each of them has a leader.
    pub fn name_prefix(mut self, prefix: impl Into<String>) -> Self {
        self.prefix = Some(prefix.into());
        self
    }

    /// Names each Lease exactly as its stream, such as `80807133.example.com`. Use this to share a Lease with another library, or to move
    /// from one. Default: a name with a dot or with more than 52 characters [is changed](LeaseLockService::lease_name).
    ///
    /// Do not set a [prefix](Self::name_prefix) too. If no Lease can have the name of a stream, each call for that stream fails with
    /// [`LockError::ActionRequired`](crate::LockError::ActionRequired).
    ///
    /// Use the same setting in all replicas. While a replica with the other setting holds its Lease, this service answers
    /// [`LockError::Held`](crate::LockError::Held). That check cannot rule out two leaders, so stop or pause the stream before you
    /// change the setting.
    pub fn exact_name(mut self) -> Self {
        self.is_exact = true;
        self
    }

    pub(crate) fn naming(mut self, naming: &Naming) -> Self {
        self.prefix = naming.prefix().map(str::to_owned);
        self.is_exact = *naming == Naming::Exact;
        self
    }

    /// Sets another clock, for tests. All requests run on [its runtime](Clock::runtime). Default: [`SystemClock`].
    pub fn clock(mut self, clock: impl Clock + 'static) -> Self {
        self.clock = Arc::new(clock);
        self
    }

    /// Sets up the service and starts to watch its Leases. It does not wait for the API server, so a wrong address causes an error only
    /// when you use the service.
    ///
    /// If the [`Config`](kube::Config) gets its credentials from a plugin, this blocks the thread until the plugin has answered. It need
    /// not run the plugin if another service uses the same credentials, or within a minute of [`cluster::config`](crate::cluster::config).
    ///
    /// # Errors
    /// [`ConnectError`] if the namespace, the prefix, or the certificates, proxy or credentials of the `Config` cannot be used.
    pub fn build(self) -> Result<LeaseLockService, ConnectError> {
        if !is_namespace(&self.config.default_namespace) {
            return Err(ConnectError::Namespace(self.config.default_namespace));
        }
        let naming = Naming::new(self.prefix.as_deref(), self.is_exact)?;
        let clients = clients(&self.config, &self.clock.runtime())?;
        let server = self.config.cluster_url.host().unwrap_or_default();
        Ok(LeaseLockService::start(clients, server, naming, self.clock))
    }
}

/// Why a [`LeaseLockService`] could not be set up. The text says what to do.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum ConnectError {
    /// There is no cluster, or its certificates, proxy or credentials cannot be used.
    #[error(transparent)]
    Cluster(#[from] ClusterError),
    /// The namespace cannot exist.
    #[error(
        "{0:?} cannot be a namespace: use 1 to 63 of the characters a-z, 0-9 and -, with a letter or digit at both ends"
    )]
    Namespace(String),
    /// The name prefix cannot be used.
    #[error(
        "the name prefix {0:?} is not a DNS label: use 1 to 63 of the characters a-z, 0-9 and -, with a letter or digit at both ends"
    )]
    Prefix(String),
    /// Both this name prefix and exact names were asked for.
    #[error(
        "the name prefix {0:?} cannot be combined with an exact name. Remove the prefix, and give the stream the whole name of its Lease"
    )]
    PrefixWithExactName(String),
}
