//! Starts each store, and connects to it.

use std::{any::Any, path::Path, process::Command, sync::Arc};

use futures_util::{StreamExt, TryStreamExt, stream};
use kube::config::{KubeConfigOptions, Kubeconfig};
use leasewarden::{
    InstanceId, LeaseLockService, LockService, StreamName, Ttl,
    stores::{MongoLockService, RedisLockService, SqliteLockService},
};
use leasewarden_controlplane::ControlPlane;
use leasewarden_harness::{Mongo, Redis, leasewarden};
use serde::{Deserialize, Serialize};

pub(crate) type Result<T> = std::result::Result<T, crate::Error>;

/// The benchmark has the API server to itself.
pub(crate) const NAMESPACE: &str = "default";
pub(crate) const LISTED: &str = "listed-";

#[derive(Debug, Clone, Copy, clap::ValueEnum, Serialize, Deserialize)]
#[value(rename_all = "lower")]
pub(crate) enum Kind {
    Redis,
    SQLite,
    MongoDB,
    Kubernetes,
}

impl Kind {
    /// The program that must be in `PATH`.
    pub(crate) fn server(self) -> Option<&'static str> {
        match self {
            Self::Redis => Some("redis-server"),
            Self::MongoDB => Some("mongod"),
            Self::SQLite | Self::Kubernetes => None,
        }
    }
}

#[derive(Serialize, Deserialize)]
pub(crate) struct Store {
    pub(crate) kind: Kind,
    /// The URL, the lock file or the kubeconfig.
    pub(crate) address: String,
}

impl Store {
    /// The store ends when the second value is dropped.
    pub(crate) async fn start(kind: Kind) -> Result<(Self, Box<dyn Any>)> {
        let (address, server): (_, Box<dyn Any>) = match kind {
            Kind::Redis => {
                let server = Redis::start("").await;
                (server.url(), Box::new(server))
            }
            Kind::SQLite => {
                let folder = tempfile::tempdir()?;
                (format!("{}/locks.db", folder.path().display()), Box::new(folder))
            }
            Kind::MongoDB => {
                let server = Mongo::replica_set().await;
                (server.url.clone(), Box::new(server))
            }
            Kind::Kubernetes => {
                let plane = ControlPlane::builder()
                    .without_controller_manager()
                    .start()
                    .await?;
                (plane.kubeconfig_path().display().to_string(), Box::new(plane))
            }
        };
        Ok((Self { kind, address }, server))
    }

    pub(crate) async fn connect(&self) -> Result<Arc<dyn LockService>> {
        Ok(match self.kind {
            Kind::Redis => Arc::new(RedisLockService::new(&self.address)?),
            Kind::SQLite => Arc::new(SqliteLockService::open(&self.address)?),
            Kind::MongoDB => Arc::new(MongoLockService::new(&self.address)?),
            Kind::Kubernetes => Arc::new(
                LeaseLockService::builder(kube_config(&self.address).await?)
                    .namespace(NAMESPACE)
                    .build()?,
            ),
        })
    }

    /// Acquires this many locks for good, shared among 20 replicas. Their names are [`LISTED`] and a number.
    pub(crate) async fn fill(&self, streams: usize) -> Result<()> {
        let locks = self.connect().await?;
        let acquired = stream::iter(0..streams).map(async |number| {
            let stream = StreamName::new(format!("{LISTED}{number}"))?;
            let instance = InstanceId::unique(&format!("bench-{}", number % 20))?;
            locks.try_acquire(&stream, &instance, Ttl::MAX).await.map(drop)
        });
        Ok(acquired.buffer_unordered(32).try_collect::<()>().await?)
    }

    /// A subcommand of `leasewarden` for this store.
    pub(crate) fn command(&self, name: &str) -> Command {
        let mut command = leasewarden(&[name]);
        command.args(self.arguments());
        command
    }

    /// The options that choose this store.
    pub(crate) fn arguments(&self) -> Vec<String> {
        let address = &self.address;
        match self.kind {
            Kind::Redis | Kind::MongoDB => vec![format!("--store={address}")],
            Kind::SQLite => vec![format!("--store=local:{address}")],
            Kind::Kubernetes => vec![
                format!("--kubeconfig={address}"),
                format!("--namespace={NAMESPACE}"),
            ],
        }
    }
}

pub(crate) async fn kube_config(file: impl AsRef<Path>) -> Result<kube::Config> {
    Ok(
        kube::Config::from_custom_kubeconfig(Kubeconfig::read_from(file)?, &KubeConfigOptions::default())
            .await?,
    )
}
