//! The HTTP client.
//!
//! It differs from kube's own client because a lock needs quick replies: it uses HTTP/2 and sends a ping every 3 s. So even an idle
//! standby finds a dead connection within 6 s, and not after minutes.

use std::{
    sync::{Arc, Mutex},
    time::Duration,
};

use futures_util::future::BoxFuture;
use http::{
    HeaderValue, Request, Response, StatusCode,
    header::{AUTHORIZATION, USER_AGENT},
};
use hyper::body::Incoming;
use hyper_util::{
    client::legacy::Client as HttpClient,
    rt::{TokioExecutor, TokioTimer},
};
use kube::{
    Client, Config,
    client::{Body, ClientBuilder, ConfigExt},
};
use tokio::{runtime::Handle, time::timeout};
use tower::{BoxError, ServiceBuilder, service_fn};
use tower_http::timeout::TimeoutBody;

use super::{
    ClusterError,
    credentials::{Current, credentials},
    error::causes,
    identity::{Credentials, PRODUCT},
    route::{Connector, connector},
};
use crate::support::{log::emit, mutex::lock, telemetry::LEASE};

/// How many requests may wait on one connection. An API server allows 100.
const REQUESTS: usize = 64;

const PING: Duration = Duration::from_secs(3);

/// A client for `config`. Call it inside the runtime that drives the connections.
///
/// It never repeats a request, whatever `config` says. If the credentials come from a plugin that has not run yet, this blocks until
/// it answers.
pub(crate) fn client(config: &Config) -> Result<Client, ClusterError> {
    let [client] = clients(config, &Handle::current())?;
    Ok(client)
}

/// Like [`client`], but several, each with connections of its own. They share their credentials, because some OIDC providers accept a
/// refresh token only once.
pub(crate) fn clients<const N: usize>(
    config: &Config,
    runtime: &Handle,
) -> Result<[Client; N], ClusterError> {
    if config.cluster_url.scheme().is_none() {
        // kube would panic.
        let server = &config.cluster_url;
        return Err(ClusterError(format!(
            "the server {server} has no scheme: write https://{server}"
        )));
    }
    let mut config = config.clone();
    let user = &mut config.auth_info;
    let current = credentials(user)?;
    // Connections belong to the runtime in which they are created.
    let _entered = runtime.enter();
    // kube would read these again, run the plugin, or panic at a line break in the token.
    (user.exec, user.auth_provider, user.token, user.token_file) = (None, None, None, None);
    let invalid =
        |error: kube::Error| ClusterError(format!("cannot use the credentials: {}", causes(&error)));
    let service = ServiceBuilder::new()
        .layer(config.base_uri_layer())
        .option_layer(config.auth_layer().map_err(invalid)?)
        .layer(config.extra_headers_layer().map_err(invalid)?);
    let namespace = config.default_namespace.clone();
    let state = State::new(config, current)?;
    Ok(std::array::from_fn(|_| {
        let state = Arc::new(Mutex::new(state.clone()));
        let connections = service.service(service_fn(move |request| send(&state, request)));
        ClientBuilder::new(connections, namespace.clone()).build()
    }))
}

type Connection = Arc<HttpClient<Connector, Body>>;

#[derive(Clone)]
struct State {
    config: Config,
    current: Current,
    /// The credentials that requests use now.
    credentials: Credentials,
    connector: Connector,
    /// HTTP clients, each with one HTTP/2 connection. Another one is added when all are busy.
    connections: Vec<Connection>,
}

impl State {
    fn new(config: Config, mut current: Current) -> Result<Self, ClusterError> {
        let credentials = current.now.borrow_and_update().clone();
        Ok(Self {
            connector: connector(&config, &credentials)?,
            config,
            current,
            credentials,
            connections: Vec::new(),
        })
    }

    /// Uses new credentials if there are any.
    fn update(&mut self) {
        if !self.current.now.has_changed().unwrap_or(false) {
            return;
        }
        let new = self.current.now.borrow_and_update().clone();
        if new.certificate != self.credentials.certificate {
            // The API server checks the certificate of the connection for each request.
            match connector(&self.config, &new) {
                Ok(connector) => {
                    self.connector = connector;
                    self.connections.clear();
                }
                Err(error) => {
                    emit(
                        move || tracing::warn!(target: LEASE, %error, "cannot use the new client certificate"),
                    );
                }
            }
        }
        self.credentials = new;
    }

    fn connection(&mut self) -> Connection {
        // Each request that waits for a reply holds a reference.
        let is_free = |connection: &&Connection| Arc::strong_count(connection) <= REQUESTS;
        if let Some(connection) = self.connections.iter().find(is_free) {
            return Arc::clone(connection);
        }
        // A standby may send nothing for days. Then it must take over quickly, so keep an idle connection open.
        let keep_idle = self.connections.is_empty();
        let client = HttpClient::builder(TokioExecutor::new())
            .timer(TokioTimer::new())
            .pool_timer(TokioTimer::new())
            .pool_idle_timeout((!keep_idle).then_some(Duration::from_secs(60)))
            .http2_keep_alive_interval(PING)
            .http2_keep_alive_timeout(PING)
            .http2_keep_alive_while_idle(true)
            .build(self.connector.clone());
        let connection = Arc::new(client);
        self.connections.push(Arc::clone(&connection));
        connection
    }
}

fn send(
    state: &Mutex<State>,
    mut request: Request<Body>,
) -> BoxFuture<'static, Result<Response<TimeoutBody<Incoming>>, BoxError>> {
    request.headers_mut().entry(USER_AGENT).or_insert(PRODUCT);
    let mut state = lock(state);
    state.update();
    if let Some(authorization) = &state.credentials.authorization {
        request
            .headers_mut()
            .insert(AUTHORIZATION, HeaderValue::clone(authorization));
    }
    let (client, refused) = (state.connection(), Arc::clone(&state.current.refused));
    // How long to wait for the next part of a reply.
    let silence = state.config.read_timeout.unwrap_or(Duration::MAX);
    Box::pin(async move {
        let reply = timeout(silence, client.request(request)).await??;
        if reply.status() == StatusCode::UNAUTHORIZED {
            refused.notify_one();
        }
        Ok(reply.map(|body| TimeoutBody::new(silence, body)))
    })
}
