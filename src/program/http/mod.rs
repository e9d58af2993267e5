//! What the HTTP servers share: listening, probes, metrics and TLS.

mod auth;
#[cfg(unix)]
pub(crate) mod listen;
mod standbys;
mod tls;

use std::{
    fmt,
    io::ErrorKind,
    net::{SocketAddr, ToSocketAddrs},
    path::PathBuf,
    str::FromStr,
    sync::Arc,
    time::Duration,
};

use axum::{Router, http::StatusCode, middleware::from_fn_with_state, response::IntoResponse, routing::get};
use axum_server::{Server, accept::Accept, tls_rustls::RustlsAcceptor};
use kube::Client;
use prometheus_client::{encoding::text::encode, registry::Registry};
use tokio::net::TcpListener;

use crate::program::targets;

#[cfg(unix)]
pub(crate) use auth::bearer_token;
pub(crate) use standbys::{STANDBYS_HELP, StandbysMetric};

/// How long a client may take for the head of a request.
const HEAD_LIMIT: Duration = Duration::from_secs(10);
const OPEN_METRICS: &str = "application/openmetrics-text; version=1.0.0; charset=utf-8";

/// The address to listen on. `:8080` stands for all addresses, of IPv6 and IPv4. A kubelet may use either for its probes.
#[derive(Debug, Clone)]
pub(crate) struct Address {
    text: String,
    /// The first one that this machine has is used.
    addresses: Vec<SocketAddr>,
}

impl FromStr for Address {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        let all = if text.starts_with(':') {
            // On Linux, an IPv6 socket accepts IPv4 too. The second one is for machines without IPv6.
            vec![format!("[::]{text}"), format!("0.0.0.0{text}")]
        } else {
            vec![text.to_owned()]
        };
        let mut addresses = Vec::new();
        for address in all {
            let found = address.to_socket_addrs().map_err(|error| {
                format!("not an address with a port, such as :8080 or 127.0.0.1:8080: {error}")
            });
            let mut found: Vec<_> = found?.collect();
            // Clients of `localhost` often connect to 127.0.0.1 only.
            found.sort_by_key(SocketAddr::is_ipv6);
            addresses.extend(found);
        }
        Ok(Self {
            text: text.to_owned(),
            addresses,
        })
    }
}

impl fmt::Display for Address {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.text)
    }
}

impl Address {
    /// Starts to listen. `purpose` is for the log, and `option` chooses this address.
    pub(crate) async fn listen(&self, purpose: &str, option: &str) -> Result<TcpListener, String> {
        let mut listener = Err(ErrorKind::AddrNotAvailable.into());
        for address in &self.addresses {
            listener = TcpListener::bind(address).await;
            // Otherwise two servers would share `localhost:7070`, one on IPv4 and one on IPv6.
            if !listener
                .as_ref()
                .is_err_and(|error| error.kind() != ErrorKind::AddrInUse || address.ip().is_unspecified())
            {
                break;
            }
        }
        let listener = listener.map_err(|error| {
            format!("cannot listen on {self}: {error}. Choose another address with {option}")
        })?;
        if let Ok(address) = listener.local_addr() {
            tracing::info!(target: targets::HTTP, %address, pages = purpose, "serving");
        }
        Ok(listener)
    }

    /// Whether only programs on the same machine, or in the same Pod, can connect.
    pub(crate) fn is_loopback(&self) -> bool {
        self.addresses.iter().all(|address| address.ip().is_loopback())
    }
}

/// `/healthz` and `/readyz`. `state` says what a ready operator does, or else why it is not ready.
pub(crate) fn probes(
    state: impl Fn() -> Result<&'static str, String> + Clone + Send + Sync + 'static,
) -> Router {
    let healthz = || async {
        if crate::support::runtime::is_alive() {
            (StatusCode::OK, "ok\n")
        } else {
            let text = "the thread that renews this replica's lock has stopped. Restart the replica\n";
            (StatusCode::SERVICE_UNAVAILABLE, text)
        }
    };
    let readyz = || async move {
        match state() {
            Ok(text) => (StatusCode::OK, format!("{text}\n")),
            Err(text) => (StatusCode::SERVICE_UNAVAILABLE, format!("{text}\n")),
        }
    };
    Router::new()
        .route("/healthz", get(healthz))
        .route("/readyz", get(readyz))
}

/// `/metrics`.
pub(crate) fn metrics(registry: Registry) -> Router {
    let registry = Arc::new(registry);
    let metrics = || async move {
        let mut page = String::new();
        match encode(&mut page, &registry) {
            Ok(()) => ([("content-type", OPEN_METRICS)], page).into_response(),
            Err(error) => (StatusCode::INTERNAL_SERVER_ERROR, error.to_string()).into_response(),
        }
    };
    Router::new().route("/metrics", get(metrics))
}

/// Serves these routes until dropped.
pub(crate) async fn serve(listener: TcpListener, routes: Router) {
    run(Server::<SocketAddr>::from_listener(listener), routes).await;
}

/// Serves these routes over TLS, to clients whose token the API server accepts. The certificate is in `cert_dir`, or is self-signed.
///
/// # Errors
/// The certificate cannot be used.
pub(crate) async fn serve_securely(
    listener: TcpListener,
    routes: Router,
    cert_dir: Option<PathBuf>,
    client: Client,
) -> Result<impl Future<Output = ()> + Send, String> {
    let config = tls::load(cert_dir.as_deref()).await?;
    let server = Server::<SocketAddr>::from_listener(listener).acceptor(RustlsAcceptor::new(config.clone()));
    let routes = routes.route_layer(from_fn_with_state(client, auth::check));
    Ok(async move {
        tokio::join!(run(server, routes), tls::reload(config, cert_dir));
    })
}

/// Serves these routes until dropped, or until the server's handle ends it.
pub(crate) async fn run<L, A>(mut server: Server<L, A>, routes: Router)
where
    L: axum_server::Address + Send + 'static,
    L::Stream: Send,
    A: Accept<L::Stream, Router> + Clone + Send + Sync + 'static,
    A::Stream: tokio::io::AsyncRead + tokio::io::AsyncWrite + Unpin + Send,
    A::Service: axum_server::service::SendService<axum::http::Request<hyper::body::Incoming>> + Send,
    A::Future: Send,
{
    server.http_builder().http1().header_read_timeout(HEAD_LIMIT);
    let result = server
        .first_request_timeout(HEAD_LIMIT)
        .serve(routes.into_make_service())
        .await;
    if let Err(error) = result {
        tracing::error!(target: targets::HTTP, %error, "the HTTP server has stopped");
    }
}
