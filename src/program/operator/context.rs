//! The settings and the state that all scopes share.

use std::{
    collections::HashMap,
    sync::{Arc, Mutex},
};

use kube::{
    Client, Config,
    api::{DynamicObject, PostParams},
    runtime::reflector::ObjectRef,
};

use super::{
    budget::Budget, events::Events, exits::Exits, metrics::Metrics, requests::Requests, turns::Turns,
};
use crate::program::{cli::operator::Args, observe::connection::Connection};

pub(crate) const MANAGER: &str = "leasewarden-operator";

/// The state that all scopes share.
pub(crate) struct Operator {
    pub(crate) client: Client,
    /// For lock services, which have clients of their own.
    pub(crate) config: Config,
    pub(crate) connection: Arc<Connection>,
    pub(crate) args: Args,
    pub(crate) requests: Arc<Requests>,
    pub(crate) metrics: Arc<Metrics>,
    /// `None` if the operator sends no Events.
    pub(crate) events: Option<Events>,
    /// How often reconciling an object has failed in a row.
    pub(crate) failures: Mutex<HashMap<ObjectRef<DynamicObject>, u32>>,
    /// For statuses whose `expirationTime` is missing or has passed.
    pub(crate) late_refreshes: Mutex<Turns>,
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
