//! Gets, lists and watches streams, in whichever store they are.

use std::sync::Arc;

use jiff::Timestamp;

use super::{
    kubernetes::LeaseReader,
    lease_changes, records,
    standbys::Standbys,
    stream::{ObservedStream, Selection},
};
use crate::{LockError, StreamName, program::admin::Admin};

pub(crate) enum Reader {
    Leases(LeaseReader),
    /// Redis, MongoDB or a file.
    Records(Arc<dyn Admin>),
}

impl Reader {
    /// `None` outside Kubernetes.
    pub(crate) fn leases(&self) -> Option<&LeaseReader> {
        match self {
            Self::Leases(leases) => Some(leases),
            Self::Records(_) => None,
        }
    }

    /// Returns the store's time, because the local clock may be wrong. Falls back to the local clock if the store does not answer.
    pub(crate) async fn now(&self) -> Timestamp {
        match self {
            Self::Leases(leases) => leases.now(),
            Self::Records(store) => records::now(&**store).await,
        }
    }

    /// One stream. It need not exist.
    pub(crate) async fn get(&self, stream: &StreamName) -> Result<ObservedStream, LockError> {
        match self {
            Self::Leases(leases) => leases.get(stream).await,
            Self::Records(store) => records::get(&**store, stream).await,
        }
    }

    /// The selected streams, sorted by namespace and name. It reads them in pages. A stream that is selected by name need not exist.
    pub(crate) async fn list(&self, selection: &Selection) -> Result<Vec<ObservedStream>, LockError> {
        match self {
            Self::Leases(leases) => leases.list(selection).await,
            Self::Records(store) => records::list(&**store, selection).await,
        }
    }

    /// Calls `report` with the streams whose leadership has changed since they were `listed`, until `report` fails. A stream whose record
    /// is deleted is reported without a leader, and then forgotten. If the store fails, this reports the error and tries again.
    pub(crate) async fn watch<E>(
        &self,
        selection: &Selection,
        listed: Vec<ObservedStream>,
        report: impl AsyncFnMut(Result<Vec<ObservedStream>, LockError>) -> Result<(), E>,
    ) -> Result<(), E> {
        match self {
            Self::Leases(leases) => lease_changes::watch(leases, selection, listed, report).await,
            Self::Records(store) => records::watch(&**store, selection, listed, report).await,
        }
    }

    /// The standbys of all streams. They are unknown if the notes of the replicas cannot be read.
    pub(crate) async fn all_standbys(&self, all_namespaces: bool) -> Standbys {
        let standbys = match self {
            Self::Leases(leases) => leases.standbys(all_namespaces).await,
            Self::Records(store) => Standbys::of_store(&**store).await,
        };
        standbys.unwrap_or_default()
    }

    pub(crate) async fn standbys(&self, rows: &mut [ObservedStream]) {
        if rows.is_empty() {
            return;
        }
        let namespace = self.leases().map(|leases| leases.namespace.as_str());
        let standbys = self
            .all_standbys(rows.iter().any(|row| row.namespace() != namespace))
            .await;
        for row in rows {
            standbys.add_to(row);
        }
    }

    pub(crate) async fn why_no_leader(&self, row: &ObservedStream) -> String {
        self.why_missing(row).await.unwrap_or_else(|| row.summary())
    }

    /// Fails if the namespace does not exist. Call this before a command succeeds because it has found nothing.
    pub(crate) async fn require_namespace(&self) -> anyhow::Result<()> {
        match self.leases() {
            Some(leases) => leases.read_namespace().await.map(drop),
            None => Ok(()),
        }
    }

    /// Returns a message for the user if no program has created the lock file yet.
    pub(crate) fn unused(&self) -> Option<String> {
        match self {
            Self::Leases(_) => None,
            Self::Records(store) => store.unused(),
        }
    }

    /// Returns a message for the user if the stream is missing because its namespace or its lock file is missing.
    pub(crate) async fn why_missing(&self, row: &ObservedStream) -> Option<String> {
        match self {
            _ if row.exists() => None,
            Self::Leases(leases) => leases.namespace_problem().await,
            Self::Records(store) => store.unused(),
        }
    }
}
