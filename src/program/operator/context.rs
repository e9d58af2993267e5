//! The settings and the state that all controllers share.

use std::sync::{Arc, Mutex};

use k8s_openapi::api::core::v1::ObjectReference;
use kube::{Client, Config, api::PostParams};

use super::{
    Args, change::Change, events::Events, limiter::Limiter, metrics::Metrics, opt_in::Offer,
    pod_lists::PodLists, requests::Requests,
};
use crate::program::observe::connection::Connection;

pub(crate) const FIELD_MANAGER: &str = "leasewarden-operator";

/// The context of the reconcilers. There is one for the process.
pub(crate) struct Context {
    pub(crate) client: Client,
    /// The client for requests that the operator can do without. Their failures affect neither alerts nor readiness.
    pub(crate) optional_client: Client,
    /// The configuration for lock services, which build clients of their own.
    pub(crate) config: Config,
    pub(crate) connection: Arc<Connection>,
    pub(crate) started: jiff::Timestamp,
    pub(crate) args: Args,
    pub(crate) requests: Arc<Requests>,
    pub(crate) metrics: Metrics,
    /// `None` if the operator sends no Events.
    pub(crate) events: Option<Events>,
    pub(crate) limiter: Mutex<Limiter>,
    pub(crate) pod_lists: PodLists,
    /// `None` if namespaces cannot opt in.
    pub(crate) offer: Option<Offer>,
}

impl Context {
    /// Sends a Kubernetes Event, unless they are turned off.
    pub(crate) async fn publish(&self, change: &Change, regarding: &ObjectReference) {
        if let Some(events) = &self.events {
            events.publish(change, regarding).await;
        }
    }
}

/// The parameters of a create or an update, with the operator as the field manager.
pub(crate) fn write_params() -> PostParams {
    PostParams {
        field_manager: Some(FIELD_MANAGER.to_owned()),
        ..PostParams::default()
    }
}
