//! The settings and the state that all controllers share.

use std::sync::{Arc, Mutex};

use k8s_openapi::api::core::v1::ObjectReference;
use kube::{Client, Config, api::PostParams};
use tokio::sync::Semaphore;

use super::{
    Args,
    change::Change,
    events::Events,
    limiter::Limiter,
    metrics::Metrics,
    opt_in::Offer,
    pod_lists::PAGES_AT_ONCE,
    requests::{Need, Requests},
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
    /// A permit for each page of Pods that may be read at once.
    pub(crate) pod_pages: Semaphore,
    /// `None` if namespaces cannot opt in.
    pub(crate) offer: Option<Offer>,
}

impl Context {
    /// `name` is the name of this replica in its Events.
    pub(crate) fn new(args: Args, config: Config, metrics: Metrics, name: &str) -> anyhow::Result<Self> {
        let connection = Connection::new(config.clone())?;
        let (client, requests) = Requests::client(&connection, &metrics.api_requests, Need::Required);
        Ok(Self {
            events: args.events.then(|| Events::new(client.clone(), name)),
            client,
            optional_client: Requests::client(&connection, &metrics.api_requests, Need::Optional).0,
            offer: Offer::new(&args, &metrics, &connection),
            started: connection.now(),
            config,
            connection,
            pod_pages: Semaphore::new(PAGES_AT_ONCE),
            limiter: Mutex::new(Limiter::new(args.status_writes_per_second)),
            requests,
            metrics,
            args,
        })
    }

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
