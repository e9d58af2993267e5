//! `leasewarden serve`, as programs use it.

mod label;
mod lead;
mod limits;
mod locks;
mod manifests;
mod spread;

use std::{
    path::Path,
    process::{ExitStatus, Stdio},
    sync::{Arc, Mutex},
};

use leasewarden_controlplane::ControlPlane;
use rustix::process::{Pid, Signal, kill_process};
use serde_json::{Value, json};
use tokio::{
    io::{AsyncBufReadExt, AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt, BufReader, Lines},
    net::TcpStream,
    process::{Child, Command},
    time::timeout,
};

use crate::support::*;

/// `leasewarden serve` in a namespace. It is killed when this is dropped.
struct Server {
    child: Child,
    /// Where it listens.
    address: String,
    log: Arc<Mutex<String>>,
}

impl Server {
    async fn start(world: &World, args: &[&str]) -> Self {
        Self::run(Self::command(world, args).await).await
    }

    async fn command(world: &World, args: &[&str]) -> Command {
        let mut command = Command::new(env!("CARGO_BIN_EXE_leasewarden"));
        command
            .args(["serve", "--log-format=json"])
            .args(args)
            .env("KUBECONFIG", ControlPlane::shared().await.kubeconfig_path())
            .env("LEASEWARDEN_NAMESPACE", world.ns())
            .env("LEASEWARDEN_LISTEN", "127.0.0.1:0")
            .stderr(Stdio::piped())
            .kill_on_drop(true);
        command
    }

    async fn run(mut command: Command) -> Self {
        let mut child = command.spawn().unwrap();
        let mut lines = BufReader::new(child.stderr.take().unwrap()).lines();
        let log = Arc::<Mutex<String>>::default();
        let sink = Arc::clone(&log);
        tokio::spawn(async move {
            while let Ok(Some(line)) = lines.next_line().await {
                *sink.lock().unwrap() += &format!("{line}\n");
            }
        });
        let address = eventually("it serves", || async {
            let log = log.lock().unwrap();
            let events = log
                .lines()
                .filter_map(|line| serde_json::from_str::<Value>(line).ok());
            let serving = events.into_iter().find(|event| event["message"] == "serving")?;
            Some(serving["address"].as_str().unwrap().to_owned())
        })
        .await;
        Self { child, address, log }
    }

    fn log(&self) -> String {
        self.log.lock().unwrap().clone()
    }

    async fn connect(&self) -> TcpStream {
        TcpStream::connect(&self.address).await.unwrap()
    }

    /// Sends a request with a JSON body, and returns the status code and the JSON reply.
    async fn call(&self, method: &str, path: &str, body: Value) -> (u16, Value) {
        let (code, body) = self.send(method, path, "", &body.to_string()).await;
        (code, serde_json::from_str(&body).unwrap_or_default())
    }

    async fn get(&self, path: &str) -> (u16, Value) {
        let (code, body) = self.send("GET", path, "", "").await;
        (code, serde_json::from_str(&body).unwrap_or_default())
    }

    /// Asks who leads, which must succeed. For the sake of probes, this route answers 503 if the API server needs a second.
    async fn leader(&self, stream: &str, headers: &str) -> Value {
        let (code, body) = eventually("the leader is known", || async {
            let reply = self.send("GET", &format!("/leader/{stream}"), headers, "").await;
            (reply.0 != 503).then_some(reply)
        })
        .await;
        assert_eq!(code, 200, "{body}");
        serde_json::from_str(&body).unwrap()
    }

    async fn send(&self, method: &str, path: &str, headers: &str, body: &str) -> (u16, String) {
        exchange(self.connect().await, &request(method, path, headers, body)).await
    }

    /// A caller that wants to lead a stream.
    async fn lead(&self, stream: &str, ttl_ms: u64) -> Caller {
        let mut connection = self.connect().await;
        let body = json!({"ttl_ms": ttl_ms}).to_string();
        let request = request("POST", &format!("/v1/streams/{stream}/lead"), "", &body);
        connection.write_all(request.as_bytes()).await.unwrap();
        Caller(BufReader::new(connection).lines())
    }

    async fn ends_after(&mut self, signal: Signal) -> ExitStatus {
        let pid = Pid::from_raw(self.child.id().unwrap().cast_signed()).unwrap();
        kill_process(pid, signal).unwrap();
        self.ends().await
    }

    async fn ends(&mut self) -> ExitStatus {
        timeout(LIMIT, self.child.wait()).await.expect("it ends").unwrap()
    }
}

/// Starts a server with wrong options, and returns its error message.
async fn refusal(command: &mut Command) -> String {
    let output = timeout(LIMIT, command.output()).await.expect("it ends").unwrap();
    let said = String::from_utf8_lossy(&output.stderr).into_owned();
    assert_eq!(output.status.code(), Some(1), "{said}");
    said
}

fn request(method: &str, path: &str, headers: &str, body: &str) -> String {
    format!(
        "{method} {path} HTTP/1.1\r\nHost: test\r\nConnection: close\r\nContent-Length: {}\r\n{headers}\r\n{body}",
        body.len()
    )
}

/// Sends a request, and returns the status code and the body.
async fn exchange(mut connection: impl AsyncRead + AsyncWrite + Unpin, request: &str) -> (u16, String) {
    connection.write_all(request.as_bytes()).await.unwrap();
    let mut reply = String::new();
    let read = timeout(LIMIT, connection.read_to_string(&mut reply)).await;
    read.expect("there is a reply").unwrap();
    let (head, body) = reply.split_once("\r\n\r\n").unwrap();
    let code = head.split_whitespace().nth(1).unwrap().parse().unwrap();
    (code, body.to_owned())
}

/// A connection that leads, or waits. Dropping it closes it.
struct Caller(Lines<BufReader<TcpStream>>);

impl Caller {
    /// The next JSON line, or `None` when the connection has ended.
    async fn next(&mut self) -> Option<Value> {
        loop {
            let line = timeout(LIMIT, self.0.next_line()).await.expect("there is a line");
            // In between are the headers, and the lengths of the chunks.
            match line.ok()?? {
                line if line.starts_with('{') => return Some(serde_json::from_str(&line).unwrap()),
                _ => {}
            }
        }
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

fn root() -> &'static Path {
    Path::new(env!("CARGO_MANIFEST_DIR"))
}
