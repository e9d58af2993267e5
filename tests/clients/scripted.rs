//! A server that sends what a test tells it to, for faults that the real one cannot show on demand.

use std::time::Duration;

use leasewarden_harness::within;
use tokio::{
    io::{AsyncReadExt, AsyncWriteExt},
    net::{TcpListener, TcpStream},
    sync::{Mutex, mpsc},
    time::timeout,
};

pub(crate) struct Scripted {
    connections: Mutex<mpsc::UnboundedReceiver<TcpStream>>,
    pub(crate) port: u16,
    pub(crate) url: String,
}

impl Scripted {
    /// It accepts each report of progress or of an outcome by itself, so the test sees only the other requests.
    pub(crate) async fn start() -> Self {
        Self::new(true).await
    }

    /// The test answers the reports too.
    pub(crate) async fn with_reports() -> Self {
        Self::new(false).await
    }

    async fn new(accepts_reports: bool) -> Self {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let port = listener.local_addr().unwrap().port();
        let (sender, connections) = mpsc::unbounded_channel();
        tokio::spawn(async move {
            while let Ok((connection, _)) = listener.accept().await {
                let sender = sender.clone();
                tokio::spawn(async move {
                    if accepts_reports && is_report(&connection).await {
                        // The client may have given up, or have been killed.
                        let _ = accept_report(connection).await;
                    } else {
                        let _ = sender.send(connection);
                    }
                });
            }
        });
        Self {
            connections: Mutex::new(connections),
            port,
            url: format!("http://127.0.0.1:{port}"),
        }
    }

    pub(crate) async fn accept(&self) -> TcpStream {
        let mut connections = self.connections.lock().await;
        within("the client connects", connections.recv()).await.unwrap()
    }

    /// Waits for a request, and begins the reply.
    pub(crate) async fn reply(&self, status: u16) -> Exchange {
        let (mut connection, mut request) = (self.accept().await, String::new());
        while !request.ends_with('}') {
            request.push(
                within("the request goes on", connection.read_u8())
                    .await
                    .unwrap()
                    .into(),
            );
        }
        let head =
            format!("HTTP/1.1 {status} Scripted\r\nTransfer-Encoding: chunked\r\nConnection: close\r\n\r\n");
        connection.write_all(head.as_bytes()).await.unwrap();
        Exchange { connection, request }
    }
}

/// Each client writes the first line of its request at once.
async fn is_report(connection: &TcpStream) -> bool {
    let mut begin = [0; 256];
    let length = connection.peek(&mut begin).await.unwrap_or(0);
    let begin = String::from_utf8_lossy(&begin[..length]);
    begin.contains("/progress HTTP/") || begin.contains("/outcome HTTP/")
}

async fn accept_report(mut connection: TcpStream) -> std::io::Result<()> {
    while connection.read_u8().await? != b'}' {}
    connection
        .write_all(b"HTTP/1.1 204 No Content\r\nConnection: close\r\n\r\n")
        .await
}

pub(crate) struct Exchange {
    connection: TcpStream,
    pub(crate) request: String,
}

impl Exchange {
    pub(crate) async fn send(&mut self, text: &str) {
        let chunk = format!("{:x}\r\n{text}\r\n", text.len());
        self.connection.write_all(chunk.as_bytes()).await.unwrap();
    }

    pub(crate) async fn grant(&mut self, event: &str, token: u64, valid_ms: u64) {
        let line = format!(
            r#"{{"event":"{event}","instance":"a","sent_ms":0,"token":{token},"valid_ms":{valid_ms}}}"#
        );
        self.send(&(line + "\n")).await;
    }

    pub(crate) async fn end_with(mut self, line: &str) {
        let chunks = format!("{:x}\r\n{line}\n\r\n0\r\n\r\n", line.len() + 1);
        self.connection.write_all(chunks.as_bytes()).await.unwrap();
    }

    pub(crate) async fn stays_open(&mut self) {
        let read = timeout(Duration::from_secs(1), self.connection.read_u8()).await;
        read.expect_err("the connection stays open");
    }

    pub(crate) async fn grant_too_late_until_closed(mut self) {
        within("the client closes the connection", async {
            let second = Duration::from_secs(1);
            while timeout(second, self.connection.read_u8()).await.is_err() {
                self.grant("leading", 1, 900).await;
            }
        })
        .await;
    }

    pub(crate) async fn until_closed(mut self) {
        let read = within("the client closes the connection", self.connection.read_u8());
        read.await.unwrap_err();
    }
}
