//! Gets, lists and watches streams, in whichever store they are.

use std::sync::Arc;

use jiff::Timestamp;

use super::{
    lease_watch,
    leases::Leases,
    records,
    row::{Row, Selection},
    standbys::Standbys,
};
use crate::{LockError, StreamName, program::admin::Admin};

/// The streams of a store.
pub(crate) enum Streams {
    Leases(Leases),
    /// Redis, MongoDB or a file.
    Records(Arc<dyn Admin>),
}

impl Streams {
    /// `None` outside Kubernetes.
    pub(crate) fn leases(&self) -> Option<&Leases> {
        match self {
            Self::Leases(leases) => Some(leases),
            Self::Records(_) => None,
        }
    }

    /// The store's time, because the clock of this machine may be wrong. That clock counts only if the store does not answer.
    pub(crate) async fn now(&self) -> Timestamp {
        match self {
            Self::Leases(leases) => leases.now(),
            Self::Records(store) => {
                let now = store.now().await.ok().and_then(|now| now.try_into().ok());
                now.unwrap_or_else(Timestamp::now)
            }
        }
    }

    /// One stream. It need not exist.
    pub(crate) async fn get(&self, stream: &StreamName) -> Result<Row, LockError> {
        match self {
            Self::Leases(leases) => leases.get(stream).await,
            Self::Records(store) => records::get(&**store, stream).await,
        }
    }

    /// The selected streams, sorted by namespace and name. It reads them in pages. A stream that is selected by name need not exist.
    pub(crate) async fn list(&self, selection: &Selection) -> Result<Vec<Row>, LockError> {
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
        listed: Vec<Row>,
        report: impl AsyncFnMut(Result<Vec<Row>, LockError>) -> Result<(), E>,
    ) -> Result<(), E> {
        match self {
            Self::Leases(leases) => lease_watch::watch(leases, selection, listed, report).await,
            Self::Records(store) => records::watch(&**store, selection, listed, report).await,
        }
    }

    /// The standbys of all streams. They are unknown if the notes of the replicas cannot be read.
    pub(crate) async fn all_standbys(&self, all_namespaces: bool) -> Standbys {
        let standbys = match self {
            Self::Leases(leases) => leases.standbys(all_namespaces).await,
            Self::Records(store) => Standbys::of_store(&*store.locks()).await,
        };
        standbys.unwrap_or_default()
    }

    /// Adds the standbys to these rows.
    pub(crate) async fn standbys(&self, rows: &mut [Row]) {
        if rows.is_empty() {
            return;
        }
        let namespace = self.leases().map(|leases| leases.namespace.as_str());
        let standbys = self
            .all_standbys(rows.iter().any(|row| row.namespace() != namespace))
            .await;
        for row in rows {
            let lease = row
                .details
                .as_ref()
                .map(|details| details.lease_name())
                .unwrap_or_default();
            row.standbys = standbys.of(row.namespace().unwrap_or_default(), &lease, &row.stream);
        }
    }

    /// Says why nobody leads this stream.
    pub(crate) async fn why_no_leader(&self, row: &Row) -> String {
        self.namespace_problem(row).await.unwrap_or_else(|| row.summary())
    }

    /// If the stream is missing because its namespace is, this says so.
    pub(crate) async fn namespace_problem(&self, row: &Row) -> Option<String> {
        self.leases().filter(|_| !row.exists())?.namespace_problem().await
    }
}
