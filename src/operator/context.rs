//! The settings and the state that all scopes share.

use std::{
    collections::HashMap,
    sync::{Arc, Mutex},
    time::Duration,
};

use kube::{
    Client,
    api::{DynamicObject, PostParams},
    runtime::{events::Recorder, reflector::ObjectRef},
};
use tokio::sync::Semaphore;

use super::{budget::Budget, exits::Exits, metrics::Metrics, requests::Requests};
use crate::crd::StatusPolicy;

pub(crate) const MANAGER: &str = "leasewarden-operator";

/// How many statuses may be refreshed at the same time. After a start, hundreds are due at once, and must not delay changes of
/// leadership.
pub(crate) const REFRESHES: usize = 2;

/// The settings from the command line.
#[derive(Debug, Clone)]
pub(crate) struct Settings {
    pub(crate) discovery: bool,
    /// For objects that have no policy of their own.
    pub(crate) policy: StatusPolicy,
    /// How many statuses may be written per second only to keep an `expirationTime` in the future.
    pub(crate) refreshes_per_second: u32,
    pub(crate) delete_unused_after: Option<Duration>,
    /// Limits the Pods that crash takeover watches.
    pub(crate) pod_selector: Option<String>,
}

/// The state that all scopes share.
pub(crate) struct Operator {
    pub(crate) client: Client,
    pub(crate) settings: Settings,
    pub(crate) requests: Arc<Requests>,
    pub(crate) metrics: Arc<Metrics>,
    /// `None` if the operator sends no Events.
    pub(crate) events: Option<Recorder>,
    /// How often reconciling an object has failed in a row.
    pub(crate) failures: Mutex<HashMap<ObjectRef<DynamicObject>, u32>>,
    /// Has [`REFRESHES`] permits.
    pub(crate) refreshes: Semaphore,
    pub(crate) budget: Mutex<Budget>,
    /// For each namespace with crash takeover.
    pub(crate) exits: HashMap<String, Mutex<Exits>>,
}

/// The operator's writes own their fields under its name.
pub(crate) fn write_params() -> PostParams {
    PostParams {
        field_manager: Some(MANAGER.to_owned()),
        ..PostParams::default()
    }
}
