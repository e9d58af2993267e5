//! A small HTTP/1.1 client. Each request has a connection of its own, and uses no proxy.

use std::io;

use http::{HeaderMap, Uri, header::HOST};
use http_body_util::{BodyExt, Full};
use hyper::body::{Bytes, Incoming};
use hyper_util::rt::TokioIo;
use serde_json::Value;
use tokio::{
    io::{AsyncRead, AsyncWrite},
    net::TcpStream,
    task::JoinHandle,
};

use crate::within;

/// Sends a GET to a URL such as `http://127.0.0.1:8080/metrics`.
pub async fn get(url: &str) -> Reply {
    Request::new("GET", url).send().await
}

/// Sends a POST.
pub async fn post(url: &str, body: &str) -> Reply {
    Request::new("POST", url).body(body).send().await
}

/// A request with any method and headers.
#[derive(Debug)]
#[must_use]
pub struct Request {
    url: Uri,
    head: http::request::Builder,
    body: String,
}

impl Request {
    /// The `Host` header comes from the URL, unless you set it.
    pub fn new(method: &str, url: &str) -> Self {
        let url: Uri = url.parse().expect(url);
        let path = url.path_and_query().map_or("/", |path| path.as_str());
        let head = http::Request::builder().method(method).uri(path);
        let body = String::new();
        Self { url, head, body }
    }

    /// Adds a header.
    pub fn header(mut self, name: &str, value: &str) -> Self {
        self.head = self.head.header(name, value);
        self
    }

    /// Sets the body.
    pub fn body(mut self, body: impl Into<String>) -> Self {
        self.body = body.into();
        self
    }

    /// Sends it, and reads the whole reply.
    pub async fn send(self) -> Reply {
        let url = self.url.to_string();
        self.try_send().await.expect(&url)
    }

    /// Like [`send`](Self::send), for a server that may not listen.
    pub async fn try_send(self) -> io::Result<Reply> {
        self.open().await?.rest().await
    }

    /// Sends it, and returns when the headers have arrived. This is for a reply that goes on.
    pub async fn open(self) -> io::Result<Streaming> {
        let connection = TcpStream::connect(self.url.authority().unwrap().as_str()).await?;
        self.open_on(connection).await
    }

    /// Like [`open`](Self::open), on a connection such as a Unix socket.
    pub async fn open_on(
        self,
        connection: impl AsyncRead + AsyncWrite + Unpin + Send + 'static,
    ) -> io::Result<Streaming> {
        let mut request = self.head.body(Full::new(Bytes::from(self.body))).unwrap();
        let host = self.url.authority().unwrap().as_str().parse().unwrap();
        request.headers_mut().entry(HOST).or_insert(host);
        let handshake = hyper::client::conn::http1::handshake(TokioIo::new(connection));
        let (mut sender, connection) = handshake.await.map_err(io::Error::other)?;
        let connection = Connection(tokio::spawn(connection));
        let reply = within((&self.url, "answers"), sender.send_request(request)).await;
        let (head, body) = reply.map_err(io::Error::other)?.into_parts();
        Ok(Streaming {
            status: head.status.as_u16(),
            headers: head.headers,
            body,
            unread: Vec::new(),
            _connection: connection,
        })
    }
}

/// A whole reply.
#[derive(Debug)]
pub struct Reply {
    /// The status code.
    pub status: u16,
    /// The headers.
    pub headers: HeaderMap,
    /// The body.
    pub body: String,
}

impl Reply {
    /// The value of a header. Empty if there is none.
    pub fn header(&self, name: &str) -> &str {
        self.headers.get(name).map_or("", |value| value.to_str().unwrap())
    }

    /// The body as JSON. `null` if it is something else.
    pub fn json(&self) -> Value {
        serde_json::from_str(&self.body).unwrap_or_default()
    }
}

/// A reply whose body is still arriving. Dropping this closes the connection.
#[derive(Debug)]
pub struct Streaming {
    /// The status code.
    pub status: u16,
    /// The headers.
    pub headers: HeaderMap,
    body: Incoming,
    unread: Vec<u8>,
    _connection: Connection,
}

impl Streaming {
    /// The next line, or `None` when the body or the connection has ended.
    pub async fn line(&mut self) -> Option<String> {
        loop {
            if let Some(end) = self.unread.iter().position(|&byte| byte == b'\n') {
                let line: Vec<_> = self.unread.drain(..=end).collect();
                return Some(String::from_utf8_lossy(&line[..end]).into_owned());
            }
            let frame = within("the reply goes on", self.body.frame()).await?.ok()?;
            self.unread.extend(frame.into_data().unwrap_or_default());
        }
    }

    /// Reads the body to its end.
    pub async fn rest(mut self) -> io::Result<Reply> {
        let rest = within("the reply ends", self.body.collect()).await;
        self.unread.extend(rest.map_err(io::Error::other)?.to_bytes());
        Ok(Reply {
            status: self.status,
            headers: self.headers,
            body: String::from_utf8_lossy(&self.unread).into_owned(),
        })
    }
}

#[derive(Debug)]
struct Connection(JoinHandle<hyper::Result<()>>);

impl Drop for Connection {
    fn drop(&mut self) {
        self.0.abort();
    }
}
