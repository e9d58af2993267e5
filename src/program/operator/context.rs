//! The settings and the state that all scopes share.

use std::{
    collections::HashMap,
    sync::{Arc, Mutex},
};

use kube::{Client, Config, api::PostParams};

use super::{
    crash_takeover::Takeover, crd_probe::CrdProbe, events::Events, limiter::Limiter, metrics::Metrics,
    requests::Requests,
};
use crate::program::{cli::operator::Args, observe::connection::Connection};

pub(crate) const FIELD_MANAGER: &str = "leasewarden-operator";

/// The state that all scopes share.
pub(crate) struct Context {
    pub(crate) client: Client,
    /// For requests that the operator can do without. Their failures cause no alert, and leave it ready.
    pub(crate) optional_client: Client,
    /// For lock services, which have clients of their own.
    pub(crate) config: Config,
    pub(crate) connection: Arc<Connection>,
    pub(crate) started: jiff::Timestamp,
    pub(crate) args: Args,
    pub(crate) requests: Arc<Requests>,
    pub(crate) metrics: Metrics,
    /// `None` if the operator sends no Events.
    pub(crate) events: Option<Events>,
    pub(crate) limiter: Mutex<Limiter>,
    pub(crate) crd_probe: CrdProbe,
    /// For each namespace with crash takeover.
    pub(crate) takeovers: HashMap<String, Takeover>,
}

/// The operator's writes own their fields under its name.
pub(crate) fn write_params() -> PostParams {
    PostParams {
        field_manager: Some(FIELD_MANAGER.to_owned()),
        ..PostParams::default()
    }
}
