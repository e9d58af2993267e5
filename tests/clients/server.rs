//! The real `leasewarden serve`, with Leases in a namespace of its own.

use k8s_openapi::api::coordination::v1::Lease;
use kube::Api;
use leasewarden_controlplane::{ControlPlane, TestNamespace};
use leasewarden_harness::{LIMIT, free_port};
use serde_json::Value;
use tokio::{
    io::{AsyncBufReadExt, AsyncWriteExt, BufReader, Lines},
    net::TcpStream,
    process::Command,
    time::timeout,
};

use crate::process::{Process, eventually};

pub(crate) struct Server {
    pub(crate) address: String,
    pub(crate) url: String,
    pub(crate) leases: Api<Lease>,
    namespace: TestNamespace,
}

impl Server {
    pub(crate) async fn new() -> Self {
        let plane = ControlPlane::shared().await;
        let namespace = plane.namespace("clients").await.unwrap();
        let address = format!("127.0.0.1:{}", free_port());
        Self {
            url: format!("http://{address}"),
            address,
            leases: Api::namespaced(plane.client().unwrap(), namespace.name()),
            namespace,
        }
    }

    pub(crate) async fn start(&self) -> Process {
        self.start_with(&["--namespace", self.namespace.name()]).await
    }

    pub(crate) async fn start_with(&self, store: &[&str]) -> Process {
        let mut command = Command::new(env!("CARGO_BIN_EXE_leasewarden"));
        command.args(["serve", "--listen", &self.address]).args(store);
        let process =
            Process::start(command.env("KUBECONFIG", ControlPlane::shared().await.kubeconfig_path()));
        process.logs("serving").await;
        process
    }

    /// Whether the Lease of `orders` has a holder.
    pub(crate) async fn is_held(&self) -> bool {
        let lease = self.leases.get("orders").await.unwrap().spec.unwrap();
        lease.holder_identity.is_some_and(|holder| !holder.is_empty())
    }

    pub(crate) async fn releases(&self) {
        eventually("the lock is released", async || !self.is_held().await).await;
    }

    /// `path` begins with the stream.
    pub(crate) async fn send(&self, method: &str, path: &str, body: &str) -> Reply {
        let mut connection = TcpStream::connect(&self.address).await.unwrap();
        let length = body.len();
        let request =
            format!("{method} /v1/streams/{path} HTTP/1.0\r\nContent-Length: {length}\r\n\r\n{body}");
        connection.write_all(request.as_bytes()).await.unwrap();
        Reply(BufReader::new(connection).lines())
    }

    pub(crate) async fn holder(&self, stream: &str) -> Value {
        let path: String = stream.bytes().map(|byte| format!("%{byte:02X}")).collect();
        self.send("GET", &path, "").await.next_with("holder").await["holder"].take()
    }
}

pub(crate) struct Reply(Lines<BufReader<TcpStream>>);

impl Reply {
    /// The next object that has this field.
    pub(crate) async fn next_with(&mut self, field: &str) -> Value {
        let search = async {
            loop {
                let line = self.0.next_line().await.unwrap().expect(field);
                let object: Value = serde_json::from_str(&line).unwrap_or_default();
                if object.get(field).is_some() {
                    return object;
                }
            }
        };
        timeout(LIMIT, search).await.expect(field)
    }
}
