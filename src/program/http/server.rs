//! Serves routes, with or without TLS.

use std::{net::SocketAddr, path::PathBuf};

use anyhow::anyhow;
use axum::{Router, middleware::from_fn_with_state};
use axum_server::{Server, accept::Accept, tls_rustls::RustlsAcceptor};
use kube::Client;
use tokio::net::TcpListener;

use super::{Address, auth, tls};
use crate::{
    program::targets,
    support::probe_server::{HEAD_LIMIT, HEAD_MAX},
};

impl Address {
    /// Starts to listen. `purpose` is for the log. `option` is the command-line option that sets this address, for the error message.
    pub(crate) async fn listen(&self, purpose: &str, option: &str) -> anyhow::Result<TcpListener> {
        let listener = self.bind().await.map_err(|error| {
            anyhow!("cannot listen on {self}: {error}. Choose another address with {option}")
        })?;
        if let Ok(address) = listener.local_addr() {
            tracing::info!(target: targets::HTTP, %address, pages = purpose, "serving");
        }
        Ok(listener)
    }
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
) -> anyhow::Result<impl Future<Output = ()> + Send> {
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
