//! An empty store of any kind, for tests that are the same on all of them.

use std::{any::Any, path::Path, process::Command, sync::Arc};

use leasewarden::{
    LockService,
    stores::{MongoLockService, RedisLockService, SqliteLockService},
};
use tempfile::TempDir;

use crate::{Mongo, Namespace, Redis};

/// A store for one test, and an empty folder in which its commands run.
pub struct Store(Backend);

enum Backend {
    Kubernetes(Box<Namespace>),
    Url {
        url: String,
        folder: TempDir,
        _server: Box<dyn Any + Send + Sync>,
    },
}

impl Store {
    /// A new namespace on the control plane that all tests share.
    pub async fn kubernetes() -> Self {
        Namespace::new("store").await.into()
    }

    /// A new Redis server.
    pub async fn redis() -> Self {
        let server = Redis::start("").await;
        Self::at(&server.url(), server)
    }

    /// A new MongoDB database, as from [`Mongo::start`].
    pub async fn mongodb() -> Self {
        let server = Mongo::start().await;
        Self::at(&server.url.clone(), server)
    }

    /// A new lock file: `locks.db` in its [`folder`](Self::folder).
    pub fn file() -> Self {
        let folder = tempfile::tempdir().unwrap();
        Self(Backend::Url {
            url: format!("local:{}/locks.db", folder.path().display()),
            folder,
            _server: Box::new(()),
        })
    }

    /// The store at a URL as for `--store`. It keeps `server` until it is dropped. Pass `()` if the test keeps the server.
    pub fn at(url: &str, server: impl Any + Send + Sync) -> Self {
        Self(Backend::Url {
            url: url.to_owned(),
            folder: tempfile::tempdir().unwrap(),
            _server: Box::new(server),
        })
    }

    /// The value for `--store`.
    pub fn url(&self) -> &str {
        match &self.0 {
            Backend::Kubernetes(_) => "kubernetes",
            Backend::Url { url, .. } => url,
        }
    }

    /// Its namespace, if it is on Kubernetes.
    pub fn namespace(&self) -> Option<&Namespace> {
        match &self.0 {
            Backend::Kubernetes(namespace) => Some(namespace),
            Backend::Url { .. } => None,
        }
    }

    /// The folder in which its commands run.
    pub fn folder(&self) -> &Path {
        match &self.0 {
            Backend::Kubernetes(namespace) => namespace.folder(),
            Backend::Url { folder, .. } => folder.path(),
        }
    }

    /// A new lock service, as another process has.
    pub fn locks(&self) -> Arc<dyn LockService> {
        let url = self.url();
        if let Some(namespace) = self.namespace() {
            Arc::new(namespace.locks())
        } else if let Some(file) = url.strip_prefix("local:") {
            Arc::new(SqliteLockService::open(file).unwrap())
        } else if url.starts_with("mongodb") {
            Arc::new(MongoLockService::new(url).unwrap())
        } else {
            Arc::new(RedisLockService::new(url).unwrap())
        }
    }

    /// `leasewarden` with these arguments. Environment variables choose the store.
    pub fn command(&self, arguments: &[&str]) -> Command {
        let mut command = crate::leasewarden(arguments);
        self.configure(&mut command);
        command
    }

    /// Gives any command the folder, and the environment variables that choose the store.
    pub fn configure<'a>(&self, command: &'a mut Command) -> &'a mut Command {
        match &self.0 {
            Backend::Kubernetes(namespace) => namespace.configure(command),
            Backend::Url { url, folder, .. } => command.env("LEASEWARDEN_STORE", url).current_dir(folder),
        }
    }

    /// The options that choose the store, for a command without those variables.
    pub fn options(&self) -> Vec<String> {
        match &self.0 {
            Backend::Kubernetes(namespace) => vec![
                format!("--kubeconfig={}", namespace.kubeconfig.display()),
                format!("--namespace={}", namespace.name()),
            ],
            Backend::Url { url, .. } => vec![format!("--store={url}")],
        }
    }
}

impl From<Namespace> for Store {
    fn from(namespace: Namespace) -> Self {
        Self(Backend::Kubernetes(Box::new(namespace)))
    }
}
