//! Requests as tests write them, sent by hyper-util's client. Each has a connection of its own, and uses no proxy.

use std::{io, path::Path};

use http::{HeaderMap, Response};
use http_body_util::BodyExt;
use hyper::body::Incoming;
use hyper_util::{
    client::legacy::{
        Client,
        connect::{Connect, HttpConnector},
    },
    rt::{TokioExecutor, TokioIo},
};
use serde_json::Value;
use tokio::net::UnixStream;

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
    head: http::request::Builder,
    body: String,
}

impl Request {
    /// The `Host` header comes from the URL, unless you set it.
    pub fn new(method: &str, url: &str) -> Self {
        Self {
            head: http::Request::builder().method(method).uri(url),
            body: String::new(),
        }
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
        let url = self.head.uri_ref().expect("the URL is valid").to_string();
        self.try_send().await.expect(&url)
    }

    /// Like [`send`](Self::send), for a server that may not listen.
    pub async fn try_send(self) -> io::Result<Reply> {
        Reply::read(self.start(HttpConnector::new()).await?).await
    }

    /// Like [`try_send`](Self::try_send), through a Unix socket.
    pub async fn try_send_to(self, socket: &Path) -> io::Result<Reply> {
        let socket = socket.to_owned();
        let connector = tower::service_fn(move |_| {
            let connection = UnixStream::connect(socket.clone());
            Box::pin(async { connection.await.map(TokioIo::new) })
        });
        Reply::read(self.start(connector).await?).await
    }

    /// Sends it, and returns when the headers have arrived. This is for a reply that goes on.
    pub async fn open(self) -> io::Result<Streaming> {
        let (head, body) = self.start(HttpConnector::new()).await?.into_parts();
        Ok(Streaming {
            status: head.status.as_u16(),
            headers: head.headers,
            body,
            unread: Vec::new(),
        })
    }

    async fn start(
        self,
        connector: impl Connect + Clone + Send + Sync + 'static,
    ) -> io::Result<Response<Incoming>> {
        let request = self.head.body(self.body).unwrap();
        let url = request.uri().clone();
        let client = Client::builder(TokioExecutor::new()).build(connector);
        within((&url, "answers"), client.request(request))
            .await
            .map_err(io::Error::other)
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
    async fn read(response: Response<Incoming>) -> io::Result<Self> {
        let (head, body) = response.into_parts();
        let body = within("the reply ends", body.collect())
            .await
            .map_err(io::Error::other)?;
        Ok(Self {
            status: head.status.as_u16(),
            headers: head.headers,
            body: String::from_utf8_lossy(&body.to_bytes()).into_owned(),
        })
    }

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
}
