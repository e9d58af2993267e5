//! The settings and the state that all scopes share.

use std::{
    collections::HashMap,
    sync::{Arc, Mutex},
};

use kube::{
    Client,
    api::{DynamicObject, PostParams},
    runtime::{events::Recorder, reflector::ObjectRef},
};
use tokio::sync::Semaphore;

use super::{budget::Budget, exits::Exits, metrics::Metrics, overdue::Turns, requests::Requests};
use crate::program::{cli::operator::Args, observe::connection::Connection};

pub(crate) const MANAGER: &str = "leasewarden-operator";

/// How many statuses may be refreshed at the same time. After a start, hundreds are due at once, and must not delay changes of
/// leadership.
pub(crate) const REFRESHES: usize = 2;

/// The state that all scopes share.
pub(crate) struct Operator {
    pub(crate) client: Client,
    pub(crate) connection: Arc<Connection>,
    pub(crate) args: Args,
    pub(crate) requests: Arc<Requests>,
    pub(crate) metrics: Arc<Metrics>,
    /// `None` if the operator sends no Events.
    pub(crate) events: Option<Recorder>,
    /// How often reconciling an object has failed in a row.
    pub(crate) failures: Mutex<HashMap<ObjectRef<DynamicObject>, u32>>,
    /// Has [`REFRESHES`] permits.
    pub(crate) refreshes: Semaphore,
    pub(crate) budget: Mutex<Budget>,
    pub(crate) overdue: Mutex<Turns>,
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
