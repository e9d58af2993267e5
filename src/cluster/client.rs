//! The HTTP client.
//!
//! It differs from kube's own client because a lock needs quick replies: it uses HTTP/2 and sends a ping every 3 s. So even an idle standby
//! detects a dead connection within 6 s, not after minutes. `pool` detects connections that are alive, but lead to a broken server.

use std::{
    error::Error,
    sync::{Arc, Mutex},
    time::Duration,
};

use futures_util::future::{BoxFuture, join};
use http::{
    Request, Response, StatusCode,
    header::{AUTHORIZATION, USER_AGENT},
};
use http_body_util::BodyExt;
use hyper::body::{Body as HttpBody, Bytes, Incoming};
use hyper_util::{
    client::legacy::{Client as HttpClient, Error as HttpError, connect::capture_connection},
    rt::{TokioExecutor, TokioTimer},
};
use kube::{
    Client, Config,
    client::{Body, ClientBuilder, ConfigExt},
};
use tokio::{
    runtime::Handle,
    select,
    sync::Semaphore,
    time::{sleep, timeout},
};
use tower::{BoxError, ServiceBuilder, service_fn};
use tower_http::timeout::TimeoutBody;

use super::{
    ClusterError,
    credentials::{Current, credentials},
    error::causes,
    identity::{Credentials, PRODUCT},
    pool::Pool,
    route::{Connector, connector},
};
use crate::support::{log::log, mutex::lock, telemetry::LEASE};

const PING: Duration = Duration::from_secs(3);

/// If a handshake takes longer than this, the next waiting request may open another connection.
const HANDSHAKE: Duration = Duration::from_secs(1);

/// How often a request is sent again after a GOAWAY. The other requests of a burst can end the next connection too, and the one after that.
/// The limit is for a server that accepts no request at all.
const RESENDS: usize = 20;

/// A client for `config`. Call it inside the runtime that drives the connections.
///
/// It repeats no request that a server may have processed, whatever `config` says. This call blocks while a credential plugin first runs.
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
        // Report this ourselves, because kube would panic.
        let server = &config.cluster_url;
        return Err(ClusterError(format!(
            "the server {server} has no scheme: write https://{server}"
        )));
    }
    let mut config = config.clone();
    let user = &mut config.auth_info;
    let mut current = credentials(user)?;
    // Connections belong to the runtime in which they are created.
    let _entered = runtime.enter();
    // Hide the credentials from kube, which would read them again, run the plugin, or panic at a line break in the token.
    (user.exec, user.auth_provider, user.token, user.token_file) = (None, None, None, None);
    let invalid =
        |error: kube::Error| ClusterError(format!("cannot use the credentials: {}", causes(&error)));
    let service = ServiceBuilder::new()
        .layer(config.base_uri_layer())
        .option_layer(config.auth_layer().map_err(invalid)?)
        .layer(config.extra_headers_layer().map_err(invalid)?);
    let credentials = current.now.borrow_and_update().clone();
    let connector = connector(&config, &credentials).map_err(ClusterError)?;
    Ok(std::array::from_fn(|_| {
        let transport = Arc::new(Mutex::new(Transport {
            config: config.clone(),
            current: current.clone(),
            credentials: credentials.clone(),
            connector: connector.clone(),
            pool: Pool::new(),
        }));
        let connections = service.service(service_fn(move |request| send(Arc::clone(&transport), request)));
        ClientBuilder::new(connections, &config.default_namespace).build()
    }))
}

/// One HTTP/2 connection, which is reopened if it ends. With HTTP/1.1, this holds one connection for each request in flight.
struct Connection {
    client: HttpClient<Connector, Body>,
    /// One permit to open the connection. The semaphore is closed after the first handshake.
    opening: Semaphore,
}

impl Connection {
    fn new(connector: Connector, keep_idle: bool) -> Self {
        let client = HttpClient::builder(TokioExecutor::new())
            .timer(TokioTimer::new())
            .pool_timer(TokioTimer::new())
            .pool_idle_timeout((!keep_idle).then_some(Duration::from_secs(60)))
            .http2_keep_alive_interval(PING)
            .http2_keep_alive_timeout(PING)
            .http2_keep_alive_while_idle(true)
            .build(connector);
        Self {
            client,
            opening: Semaphore::new(1),
        }
    }

    /// Sends the request again while a GOAWAY says that it was not processed. The API server sends one with each 401, when it stops, and at
    /// random with `--goaway-chance`.
    async fn send(&self, request: Request<Body>) -> Result<Response<Incoming>, HttpError> {
        let (head, body) = request.into_parts();
        for _ in 0..RESENDS {
            let Some(copy) = body.try_clone() else { break };
            let reply = self.attempt(Request::from_parts(head.clone(), copy)).await;
            if !reply.as_ref().is_err_and(is_go_away) {
                return reply;
            }
        }
        self.attempt(Request::from_parts(head, body)).await
    }

    async fn attempt(&self, mut request: Request<Body>) -> Result<Response<Incoming>, HttpError> {
        // Let only one request connect. Until a handshake has negotiated HTTP/2, hyper would open a connection for each request.
        let Ok(permit) = self.opening.acquire().await else {
            return self.client.request(request).await;
        };
        let mut connection = capture_connection(&mut request);
        let admit_all = async {
            if connection.wait_for_connection_metadata().await.is_some() {
                self.opening.close();
            }
        };
        let admit_next = async {
            sleep(HANDSHAKE).await;
            drop(permit);
        };
        let admit = async {
            join(admit_all, admit_next).await;
            std::future::pending().await
        };
        select! {
            biased;
            never = admit => never,
            reply = self.client.request(request) => reply,
        }
    }
}

fn is_go_away(error: &HttpError) -> bool {
    std::iter::successors(error.source(), |&cause| cause.source())
        .filter_map(|cause| cause.downcast_ref::<h2::Error>())
        .any(|h2| h2.is_go_away() && h2.is_remote() && h2.reason() == Some(h2::Reason::NO_ERROR))
}

/// The connections of one client, the credentials of its requests, and the connector that presents their certificate.
struct Transport {
    config: Config,
    current: Current,
    credentials: Credentials,
    connector: Connector,
    pool: Pool<Connection>,
}

impl Transport {
    fn update_credentials(&mut self) {
        if !self.current.now.has_changed().unwrap_or(false) {
            return;
        }
        let new = self.current.now.borrow_and_update().clone();
        if new.certificate != self.credentials.certificate {
            // Reconnect, because the API server checks the connection's certificate on each request, and the old one will expire.
            match connector(&self.config, &new) {
                Ok(connector) => {
                    self.connector = connector;
                    self.pool.clear();
                }
                Err(error) => {
                    log!(warn, target: LEASE, %error, "cannot use the new client certificate");
                }
            }
        }
        self.credentials = new;
    }
}

fn send(
    transport: Arc<Mutex<Transport>>,
    mut request: Request<Body>,
) -> BoxFuture<'static, Result<Response<impl HttpBody<Data = Bytes, Error = BoxError> + use<>>, BoxError>> {
    request.headers_mut().entry(USER_AGENT).or_insert(PRODUCT);
    let mut locked = lock(&transport);
    locked.update_credentials();
    if let Some(authorization) = &locked.credentials.authorization {
        request.headers_mut().insert(AUTHORIZATION, authorization.clone());
    }
    let Transport { pool, connector, .. } = &mut *locked;
    let pending = pool.choose(&request, |keep_idle| {
        Connection::new(connector.clone(), keep_idle)
    });
    // How long to wait for the next part of a reply.
    let silence = locked.config.read_timeout.unwrap_or(Duration::MAX);
    drop(locked);
    Box::pin(async move {
        let reply = timeout(silence, pending.connection.send(request)).await?;
        if reply.as_ref().is_err_and(HttpError::is_connect) {
            lock(&transport).pool.cannot_connect(&pending);
        }
        let reply = reply?;
        lock(&transport).pool.replied(&pending, &reply);
        if reply.status() == StatusCode::UNAUTHORIZED {
            lock(&transport).current.refused.notify_one();
        }
        // A watch occupies a stream of its connection until it ends, so the body keeps the reference that the pool counts.
        let connection = pending.connection;
        let keep_connection = move |frame| {
            let _ = &connection;
            frame
        };
        Ok(reply.map(|body| TimeoutBody::new(silence, body).map_frame(keep_connection)))
    })
}
