//! The state that all requests share.

use std::{
    collections::HashMap,
    sync::{Arc, Mutex, MutexGuard},
};

use schemars::JsonSchema;
use serde::Serialize;
use tokio::sync::Semaphore;
use tokio_util::sync::CancellationToken;

use super::{expiring::Expiring, held::Held, session::Sessions, shutdown::Shutdown, work::ClientWork};
use crate::{
    FencingToken, LeaderElector, LockService, StreamName, election::Permissions, lock::Moment,
    support::mutex::lock,
};

/// How many clients may lead or wait at the same time.
pub(super) const MAX_CLIENTS: usize = 1000;

/// The leader of a stream.
#[derive(Debug, Clone, Serialize, JsonSchema)]
pub(super) struct Leader {
    /// The instance that leads, or null if there is none.
    #[serde(rename = "leader")]
    pub(super) holder: Option<String>,
    /// Its fencing token.
    #[schemars(with = "Option<i64>")]
    pub(super) token: Option<FencingToken>,
    /// How old this answer is, in milliseconds.
    pub(super) age_ms: u64,
}

/// A lock that is held through `/lead`.
pub(super) struct ClientLock {
    /// `None` from the end of the client's work until the release.
    pub(super) work: Option<ClientWork>,
    pub(super) released: CancellationToken,
}

/// By stream and instance id.
type Leads = HashMap<(StreamName, String), ClientLock>;

pub(super) struct App {
    pub(super) locks: Arc<dyn LockService>,
    pub(super) elector: LeaderElector,
    /// The elector for services that begin during a shutdown. `elector` has left placement by then, and would miss a pause or a transfer.
    pub(super) late_elector: LeaderElector,
    /// The check of `--label-leader`, for which services wait.
    pub(super) may_label: Permissions,
    pub(super) held: Held,
    leads: Mutex<Leads>,
    pub(super) sessions: Mutex<Sessions>,
    /// Whether all clients run on this machine.
    pub(super) is_local: bool,
    /// The last known leader of each stream, and when it was seen.
    pub(super) leaders: Mutex<Expiring<(Leader, Moment)>>,
    pub(super) client_permits: Arc<Semaphore>,
    pub(super) shutdown: Shutdown,
}

impl App {
    pub(super) fn new(locks: Arc<dyn LockService>, is_local: bool, may_label: Permissions) -> Self {
        // The clients work in other containers, which a crash of this one does not end.
        let elector = LeaderElector::new(locks.clone()).crash_takeover(false);
        Self {
            elector: elector.clone().with_placement(),
            late_elector: elector.with_placement(),
            may_label,
            held: Held::new(locks.clone()),
            locks,
            leads: Mutex::default(),
            sessions: Mutex::default(),
            is_local,
            leaders: Mutex::default(),
            client_permits: Arc::new(Semaphore::new(MAX_CLIENTS)),
            shutdown: Shutdown::default(),
        }
    }

    pub(super) fn now(&self) -> Moment {
        self.locks.clock().now()
    }

    pub(super) fn leads(&self) -> MutexGuard<'_, Leads> {
        lock(&self.leads)
    }
}
