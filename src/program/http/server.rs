//! Serves routes, with or without TLS.

use std::{net::SocketAddr, path::PathBuf, time::Duration};

use axum::{Router, middleware::from_fn_with_state};
use axum_server::{Server, accept::Accept, tls_rustls::RustlsAcceptor};
use kube::Client;
use tokio::net::TcpListener;

use super::{auth, tls};
use crate::program::targets;

/// How long a client may take for the head of a request.
const HEAD_LIMIT: Duration = Duration::from_secs(10);
/// The largest head, in bytes. With hyper's default of 408 KiB, a few hundred connections would use up a Pod's memory.
const HEAD_MAX: usize = 32 * 1024;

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
pub(super) async fn run<L, A>(mut server: Server<L, A>, routes: Router)
where
    L: axum_server::Address + Send + 'static,
    L::Stream: Send,
    A: Accept<L::Stream, Router> + Clone + Send + Sync + 'static,
    A::Stream: tokio::io::AsyncRead + tokio::io::AsyncWrite + Unpin + Send,
    A::Service: axum_server::service::SendService<axum::http::Request<hyper::body::Incoming>> + Send,
    A::Future: Send,
{
    server
        .http_builder()
        .http1()
        .header_read_timeout(HEAD_LIMIT)
        .max_buf_size(HEAD_MAX);
    let result = server
        .first_request_timeout(HEAD_LIMIT)
        .serve(routes.into_make_service())
        .await;
    if let Err(error) = result {
        tracing::error!(target: targets::HTTP, %error, "the HTTP server has stopped");
    }
}
