//! Opens a TCP connection to one of the addresses of a name.
//!
//! We avoid hyper's connector: it always starts with the first address, and tries the next only after a share of the whole timeout.

use std::{
    io,
    net::SocketAddr,
    sync::{Arc, Mutex},
    time::Duration,
};

use futures_util::{StreamExt, stream::FuturesUnordered};
use http::Uri;
use hyper_util::rt::TokioIo;
use tokio::{
    net::{TcpStream, lookup_host},
    time::timeout,
};
use tower::{BoxError, service_fn, util::BoxCloneSyncService};

use crate::support::mutex::lock;

/// How long an address is tried alone, as in RFC 8305.
const HEAD_START: Duration = Duration::from_millis(250);
/// After this time, all addresses get new attempts, because a Service sends each retransmitted SYN to the same server, even a dead one.
const ROUND: Duration = Duration::from_secs(3);

/// Returns a connector without a timeout. The caller must add one.
pub(super) fn connector() -> BoxCloneSyncService<Uri, TokioIo<TcpStream>, BoxError> {
    let last = Arc::<Mutex<Option<SocketAddr>>>::default();
    BoxCloneSyncService::new(service_fn(move |uri: Uri| {
        let last = Arc::clone(&last);
        async move {
            let found = lookup_host(host_and_port(&uri)).await;
            let addresses = found.map_err(|error| format!("dns error: {error}"))?.collect();
            let stream = connect(addresses, &last).await;
            let stream = stream.map_err(|error| format!("tcp connect error: {error}"))?;
            Ok::<_, BoxError>(TokioIo::new(stream))
        }
    }))
}

pub(super) fn host_and_port(uri: &Uri) -> (&str, u16) {
    let host = uri.host().unwrap_or_default().trim_matches(['[', ']']);
    let is_https = uri.scheme_str() == Some("https");
    (host, uri.port_u16().unwrap_or(if is_https { 443 } else { 80 }))
}

/// Tries the address of the `last` connection last, because its server may be the reason that we reconnect.
async fn connect(mut addresses: Vec<SocketAddr>, last: &Mutex<Option<SocketAddr>>) -> io::Result<TcpStream> {
    let previous = *lock(last);
    if let Some(index) = addresses.iter().position(|address| Some(*address) == previous) {
        addresses.rotate_left(index + 1);
    }
    let stream = loop {
        if let Some(stream) = race(&addresses).await? {
            break stream;
        }
    };
    *lock(last) = stream.peer_addr().ok();
    // Nagle's algorithm would delay the first request by 40 ms.
    stream.set_nodelay(true)?;
    Ok(stream)
}

/// Returns the first connection, or `None` after a [`ROUND`]. Fails if all addresses have failed.
async fn race(addresses: &[SocketAddr]) -> io::Result<Option<TcpStream>> {
    let (mut untried, mut attempts) = (addresses.iter().copied(), FuturesUnordered::new());
    let mut first_error = None;
    loop {
        attempts.extend(untried.next().map(TcpStream::connect));
        let limit = if untried.len() == 0 { ROUND } else { HEAD_START };
        match timeout(limit, attempts.next()).await {
            Ok(Some(Ok(stream))) => return Ok(Some(stream)),
            Ok(Some(Err(error))) => first_error = first_error.or(Some(error)),
            Ok(None) => {
                return Err(first_error.unwrap_or_else(|| io::Error::other("the name has no address")));
            }
            Err(_) if untried.len() == 0 => return Ok(None),
            Err(_) => {}
        }
    }
}

// Other systems treat a full backlog differently.
#[cfg(test)]
#[cfg(target_os = "linux")]
mod tests {
    use tokio::net::{TcpListener, TcpSocket};

    use super::*;

    fn bound() -> (SocketAddr, TcpSocket) {
        let socket = TcpSocket::new_v4().unwrap();
        socket.bind(([127, 0, 0, 1], 0).into()).unwrap();
        (socket.local_addr().unwrap(), socket)
    }

    fn listening(backlog: u32) -> (SocketAddr, TcpListener) {
        let (address, socket) = bound();
        (address, socket.listen(backlog).unwrap())
    }

    #[tokio::test]
    async fn connections_take_turns_among_the_addresses_that_answer() {
        let ((silent, _full), (refusing, _closed)) = (listening(1), bound());
        let _backlog = [TcpStream::connect(silent).await, TcpStream::connect(silent).await];
        let ((one, _one), (two, _two)) = (listening(8), listening(8));
        let last = Mutex::default();
        for expected in [one, two, one] {
            let stream = connect(vec![silent, refusing, one, two], &last);
            let stream = timeout(Duration::from_secs(10), stream).await.unwrap();
            assert_eq!(stream.unwrap().peer_addr().unwrap(), expected);
        }
        let error = connect(vec![refusing], &last).await.unwrap_err();
        assert_eq!(error.kind(), io::ErrorKind::ConnectionRefused);
    }
}
