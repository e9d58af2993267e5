//! Listens on an address, and serves routes.

use std::net::SocketAddr;

use anyhow::anyhow;
use axum::Router;
use axum_server::{Server, accept::Accept};
use tokio::net::TcpListener;

use super::Address;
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
