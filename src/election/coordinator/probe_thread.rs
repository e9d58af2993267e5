//! The thread that serves a coordinator's probes.
//!
//! On the user's runtime, one blocking call would silence the probes. On the thread that renews the locks, their clients could delay a renewal.

use std::{
    convert::Infallible,
    io,
    net::{Ipv4Addr, SocketAddr},
    sync::mpsc,
    thread::{self, JoinHandle},
};

use futures_util::future::join_all;
use http::{HeaderValue, Request, Response, StatusCode, header::CONTENT_TYPE};
use hyper::body::Incoming;
use tokio::{
    net::TcpListener,
    runtime::{Builder, Runtime},
};
use tokio_util::sync::CancellationToken;

use super::probes::Health;
use crate::support::{address::Address, probe_server::serve};

/// Dropping this closes the port.
pub(super) struct ProbeThread {
    stop: CancellationToken,
    thread: Option<JoinHandle<()>>,
}

impl ProbeThread {
    /// Returns when the port is open.
    pub(super) fn start(address: &str, health: Health) -> io::Result<(Self, SocketAddr)> {
        let address: Address = address
            .parse()
            .map_err(|error| io::Error::new(io::ErrorKind::InvalidInput, error))?;
        let stop = CancellationToken::new();
        let stopped = stop.clone();
        let (sender, opened) = mpsc::channel();
        // The thread creates the runtime, because dropping one inside the caller's runtime would panic.
        let run = move || match listen(&address) {
            Ok((runtime, listeners, local)) => {
                drop(sender.send(Ok(local)));
                let answer = move |request| answer(request, health.clone());
                let servers = listeners
                    .into_iter()
                    .map(|listener| serve(listener, answer.clone()));
                runtime.block_on(stopped.run_until_cancelled(join_all(servers)));
            }
            Err(error) => drop(sender.send(Err(error))),
        };
        let thread = Some(
            thread::Builder::new()
                .name("leasewarden-probes".to_owned())
                .spawn(run)?,
        );
        Ok((Self { stop, thread }, opened.recv().map_err(io::Error::other)??))
    }
}

impl Drop for ProbeThread {
    /// Waits for the thread, which never blocks, so that the next coordinator can have the same port.
    fn drop(&mut self) {
        self.stop.cancel();
        drop(self.thread.take().map(JoinHandle::join));
    }
}

fn listen(address: &Address) -> io::Result<(Runtime, Vec<TcpListener>, SocketAddr)> {
    let runtime = Builder::new_current_thread().enable_all().build()?;
    let mut listeners = vec![runtime.block_on(address.bind())?];
    let local = listeners[0].local_addr()?;
    // Listen on IPv4 too, because on Windows an IPv6 socket does not accept IPv4. Where it does, this bind fails, and the error is ignored.
    if local.is_ipv6() && local.ip().is_unspecified() {
        listeners.extend(runtime.block_on(TcpListener::bind((Ipv4Addr::UNSPECIFIED, local.port()))));
    }
    Ok((runtime, listeners, local))
}

async fn answer(request: Request<Incoming>, health: Health) -> Result<Response<String>, Infallible> {
    let probed = |problem: Option<String>| match problem {
        None => (StatusCode::OK, "ok".to_owned()),
        Some(problem) => (StatusCode::SERVICE_UNAVAILABLE, problem),
    };
    let (status, text) = match request.uri().path() {
        "/healthz" => probed(health.why_dead().map(str::to_owned)),
        "/readyz" => {
            health.wait_briefly().await;
            probed(health.why_unready())
        }
        _ => (
            StatusCode::NOT_FOUND,
            "this address serves only /healthz and /readyz".to_owned(),
        ),
    };
    let mut response = Response::new(text + "\n");
    *response.status_mut() = status;
    let plain = HeaderValue::from_static("text/plain; charset=utf-8");
    response.headers_mut().insert(CONTENT_TYPE, plain);
    Ok(response)
}

#[cfg(test)]
mod tests;
