//! A server that sends what a test tells it to, for faults that the real one cannot show on demand.

use std::time::Duration;

use leasewarden_harness::within;
use tokio::{
    io::{AsyncReadExt, AsyncWriteExt},
    net::{TcpListener, TcpStream},
    time::timeout,
};

pub(crate) struct Scripted {
    listener: TcpListener,
    pub(crate) port: u16,
    pub(crate) url: String,
}

impl Scripted {
    pub(crate) async fn start() -> Self {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let port = listener.local_addr().unwrap().port();
        Self {
            listener,
            port,
            url: format!("http://127.0.0.1:{port}"),
        }
    }

    pub(crate) async fn accept(&self) -> TcpStream {
        within("the client connects", self.listener.accept())
            .await
            .unwrap()
            .0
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
        let line = format!(r#"{{"event":"{event}","sent_ms":0,"token":{token},"valid_ms":{valid_ms}}}"#);
        self.send(&(line + "\n")).await;
    }

    pub(crate) async fn end_with(self, line: &str) {
        self.try_end_with(line).await.unwrap();
    }

    pub(crate) async fn try_end_with(mut self, line: &str) -> std::io::Result<()> {
        let chunks = format!("{:x}\r\n{line}\n\r\n0\r\n\r\n", line.len() + 1);
        self.connection.write_all(chunks.as_bytes()).await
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
