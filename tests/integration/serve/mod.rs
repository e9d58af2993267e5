//! `leasewarden serve`, as programs use it.

mod jobs;
mod label;
mod lead;
mod limits;
mod locks;
mod spread;
mod work;

use std::process::Command;

use leasewarden_harness::http::{Reply, Request, Streaming};
use serde_json::{Value, json};

use crate::support::*;

/// `leasewarden serve` in a namespace.
struct Server {
    process: Process,
    /// Where it listens.
    address: String,
}

impl Server {
    async fn start(ns: &Namespace, args: &[&str]) -> Self {
        Self::run(&mut Self::command(ns, args)).await
    }

    fn command(ns: &Namespace, args: &[&str]) -> Command {
        let mut command = ns.command(&["serve", "--log-format=json"]);
        command.args(args).env("LEASEWARDEN_LISTEN", "127.0.0.1:0");
        command
    }

    async fn run(command: &mut Command) -> Self {
        let process = Process::start(command);
        let address = process.address().await;
        Self { process, address }
    }

    fn request(&self, method: &str, path: &str) -> Request {
        Request::new(method, &format!("http://{}{path}", self.address))
    }

    /// Sends a request with a JSON body, and returns the status code and the JSON reply.
    async fn call(&self, method: &str, path: &str, body: Value) -> (u16, Value) {
        let reply = self.request(method, path).body(body.to_string()).send().await;
        (reply.status, reply.json())
    }

    async fn get(&self, path: &str) -> (u16, Value) {
        let reply = self.get_as(None, path).await;
        (reply.status, reply.json())
    }

    /// Sends a GET, with this bearer token if there is one.
    async fn get_as(&self, token: Option<&str>, path: &str) -> Reply {
        let mut request = self.request("GET", path);
        if let Some(token) = token {
            request = request.header("Authorization", &format!("Bearer {token}"));
        }
        request.send().await
    }

    /// Asks who leads, which must succeed. For the sake of probes, this route answers 503 if the API server needs a second.
    async fn leader(&self, stream: &str, token: Option<&str>) -> Value {
        let reply = eventually("the leader is known", async || {
            let reply = self.get_as(token, &format!("/leader/{stream}")).await;
            if reply.status == 503 {
                Err(reply)
            } else {
                Ok(reply)
            }
        })
        .await;
        assert_eq!(reply.status, 200, "{reply:?}");
        serde_json::from_str(&reply.body).unwrap()
    }

    /// A caller that wants to lead a stream.
    async fn lead(&self, stream: &str, ttl_ms: u64) -> Caller {
        Caller::new(
            self.request("POST", &format!("/v1/streams/{stream}/lead")),
            ttl_ms,
        )
        .await
    }
}

/// Starts a server with wrong options, and returns its error message.
async fn refusal(command: &mut Command) -> String {
    let output = output(command).await;
    assert_eq!(output.code(), Some(2), "{output}");
    output.stderr
}

/// A connection that leads, or waits. Dropping it closes it.
struct Caller(Streaming);

impl Caller {
    async fn new(request: Request, ttl_ms: u64) -> Self {
        Self(
            request
                .body(json!({"ttl_ms": ttl_ms}).to_string())
                .open()
                .await
                .unwrap(),
        )
    }

    /// The next line, or `None` when the reply has ended.
    async fn next(&mut self) -> Option<Value> {
        Some(serde_json::from_str(&self.0.line().await?).unwrap())
    }

    /// Skips lines until this event.
    async fn hears(&mut self, event: &str) -> Value {
        loop {
            let line = self
                .next()
                .await
                .unwrap_or_else(|| panic!("the connection ended before {event}"));
            if line["event"] == event {
                return line;
            }
        }
    }
}
