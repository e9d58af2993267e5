//! An HTTP/1 server for probes and metrics. Anybody in the cluster can connect to it, so it limits the memory and the file descriptors that
//! clients can take from the process.

use std::{collections::VecDeque, convert::Infallible, error::Error, time::Duration};

use http::{Request, Response};
use hyper::{
    body::{Body, Incoming},
    server::conn::http1,
    service::service_fn,
};
use hyper_util::rt::{TokioIo, TokioTimer};
use tokio::{net::TcpListener, task::yield_now, time::sleep};
use tokio_util::task::AbortOnDropHandle;

use super::{
    last_logged::{LOG_AGAIN, LastLogged},
    log::log,
    telemetry::ELECTION,
};

/// How long a client may take for the head of a request.
pub(crate) const HEAD_LIMIT: Duration = Duration::from_secs(10);
/// The largest head, in bytes. With hyper's default of 408 KiB, a few hundred connections would use up a Pod's memory.
pub(crate) const HEAD_MAX: usize = 32 * 1024;
/// At this limit, a new connection closes the oldest one. If new connections had to wait, idle clients could make a liveness probe fail.
const CONNECTIONS_MAX: usize = 64;
/// The pause after a failed `accept`, which usually means that the process has no file descriptor left.
const ACCEPT_BACKOFF: Duration = Duration::from_millis(100);

/// Answers requests until it is dropped.
pub(crate) async fn serve<F, B>(
    listener: TcpListener,
    answer: impl Fn(Request<Incoming>) -> F + Clone + Send + 'static,
) where
    F: Future<Output = Result<Response<B>, Infallible>> + Send + 'static,
    B: Body<Data: Send, Error: Into<Box<dyn Error + Send + Sync>>> + Send + 'static,
{
    let mut http = http1::Builder::new();
    http.timer(TokioTimer::new())
        .header_read_timeout(HEAD_LIMIT)
        .max_buf_size(HEAD_MAX)
        // Allow half-closed connections, because `nc` closes its half before it reads the reply.
        .half_close(true);
    let mut connections = VecDeque::<AbortOnDropHandle<_>>::new();
    let mut last_logged = LastLogged::default();
    loop {
        match listener.accept().await {
            Ok((stream, _)) => {
                connections.retain(|connection| !connection.is_finished());
                if connections.len() == CONNECTIONS_MAX {
                    connections.pop_front();
                }
                let connection = http.serve_connection(TokioIo::new(stream), service_fn(answer.clone()));
                connections.push_back(AbortOnDropHandle::new(tokio::spawn(connection)));
                // Lets this connection be answered before a burst of others makes it the oldest.
                yield_now().await;
            }
            Err(error) => {
                if last_logged.is_due((), LOG_AGAIN) {
                    log!(warn, target: ELECTION, %error, "cannot accept a connection for the probes, trying again");
                }
                sleep(ACCEPT_BACKOFF).await;
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use std::io::{ErrorKind, Read, Write};

    use super::*;

    /// No request gets an answer, so only the limit ends a connection.
    #[tokio::test]
    async fn each_new_client_is_served_and_only_the_newest_keep_their_connections() {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let address = listener.local_addr().unwrap();
        let (sender, mut requests) = tokio::sync::mpsc::unbounded_channel();
        let _server = AbortOnDropHandle::new(tokio::spawn(serve(listener, move |_| {
            sender.send(()).unwrap();
            std::future::pending::<Result<Response<String>, _>>()
        })));
        let mut clients = Vec::new();
        for _ in 0..CONNECTIONS_MAX * 3 {
            let mut client = std::net::TcpStream::connect(address).unwrap();
            client.write_all(b"GET / HTTP/1.1\r\n\r\n").unwrap();
            requests.recv().await.unwrap();
            clients.push(client);
        }
        yield_now().await;
        let (oldest, newest) = clients.split_at_mut(CONNECTIONS_MAX * 2);
        for client in oldest {
            client.set_read_timeout(Some(Duration::from_secs(60))).unwrap();
            assert_eq!(client.read(&mut [0]).unwrap(), 0);
        }
        for client in newest {
            client.set_nonblocking(true).unwrap();
            assert_eq!(client.read(&mut [0]).unwrap_err().kind(), ErrorKind::WouldBlock);
        }
    }
}
