//! Stores with locks that a test takes by hand, and a dashboard for them.

use std::{
    any::Any,
    process::Stdio,
    sync::Arc,
    time::{Duration, Instant},
};

use leasewarden::{InstanceId, LeaseLockService, LockService, StreamName, Ttl, stores::SqliteLockService};
use leasewarden_controlplane::ControlPlane;
use leasewarden_faultproxy::FaultProxy;
use serde_json::Value;
use tokio::{
    io::{AsyncBufReadExt, AsyncReadExt, AsyncWriteExt, BufReader},
    net::TcpStream,
    process::{Child, Command},
    time::sleep,
};

/// How long to wait for a condition. This is generous on purpose, because a busy machine is slow.
pub(crate) const LIMIT: Duration = Duration::from_secs(120);
pub(crate) const PROGRAM: &str = env!("CARGO_BIN_EXE_leasewarden");

pub(crate) struct Store {
    pub locks: Arc<dyn LockService>,
    /// The options that choose it.
    pub options: Vec<String>,
    /// Empty outside Kubernetes.
    pub namespace: String,
    _kept: Box<dyn Any>,
}

impl Store {
    pub(crate) fn new(locks: impl LockService + 'static, url: &str, kept: impl Any) -> Self {
        Self {
            locks: Arc::new(locks),
            options: vec![format!("--store={url}")],
            namespace: String::new(),
            _kept: Box::new(kept),
        }
    }

    pub(crate) fn file() -> Self {
        let folder = tempfile::tempdir().unwrap();
        let file = folder.path().join("locks.db");
        Self::new(
            SqliteLockService::open(&file).unwrap(),
            &format!("local:{}", file.display()),
            folder,
        )
    }

    /// A new namespace. Only the program goes through the proxy.
    pub(crate) async fn leases() -> (Self, FaultProxy) {
        let plane = ControlPlane::shared().await;
        let namespace = plane.namespace("dashboard").await.unwrap();
        let proxy = FaultProxy::start(&plane.kube_config()).unwrap();
        let kubeconfig = tempfile::NamedTempFile::new().unwrap();
        proxy.write_kubeconfig(kubeconfig.path()).unwrap();
        let locks = LeaseLockService::builder(plane.kube_config()).namespace(namespace.name());
        let store = Self {
            locks: Arc::new(locks.build().unwrap()),
            options: vec![
                format!("--kubeconfig={}", kubeconfig.path().display()),
                format!("--namespace={}", namespace.name()),
            ],
            namespace: namespace.name().to_owned(),
            _kept: Box::new((namespace, kubeconfig)),
        };
        (store, proxy)
    }

    /// Takes a lock for an hour, and returns its token.
    pub(crate) async fn lead(&self, stream: &str, holder: &str) -> String {
        self.lead_for(stream, holder, 3600).await
    }

    pub(crate) async fn lead_for(&self, stream: &str, holder: &str, seconds: u64) -> String {
        let (stream, holder) = (StreamName::new(stream).unwrap(), InstanceId::new(holder).unwrap());
        let ttl = Ttl::from_secs(seconds).unwrap();
        let grant = eventually(async || self.locks.try_acquire(&stream, &holder, ttl).await).await;
        grant.token.unwrap().get().to_string()
    }

    pub(crate) async fn release(&self, stream: &str, holder: &str) {
        let (stream, holder) = (StreamName::new(stream).unwrap(), InstanceId::new(holder).unwrap());
        eventually(async || self.locks.release(&stream, &holder).await).await;
    }

    pub(crate) fn command(&self, args: &[&str]) -> Command {
        let mut command = Command::new(PROGRAM);
        command.env_clear().args(args).args(&self.options);
        command.stdin(Stdio::null()).kill_on_drop(true);
        command
    }

    pub(crate) async fn dashboard(&self, options: &[&str]) -> Dashboard {
        let mut command = self.command(&["dashboard", "--listen=127.0.0.1:0"]);
        let mut process = command.args(options).stdout(Stdio::piped()).spawn().unwrap();
        let mut lines = BufReader::new(process.stdout.take().unwrap()).lines();
        let url = lines.next_line().await.unwrap().expect("it prints its address");
        Dashboard { process, url }
    }
}

/// It ends when this is dropped.
pub(crate) struct Dashboard {
    pub process: Child,
    pub url: String,
}

impl Dashboard {
    pub(crate) fn host(&self) -> &str {
        self.url.trim_start_matches("http://").trim_end_matches('/')
    }

    /// Sends a request, such as `GET /`, and returns the whole reply.
    pub(crate) async fn send(&self, request: &str, headers: &str) -> String {
        let mut connection = TcpStream::connect(self.host()).await.unwrap();
        let request = format!("{request} HTTP/1.1\r\nConnection: close\r\n{headers}\r\n\r\n");
        connection.write_all(request.as_bytes()).await.unwrap();
        let mut reply = String::new();
        connection.read_to_string(&mut reply).await.unwrap();
        reply
    }

    /// Waits until the page's data for this query is as wanted.
    pub(crate) async fn view(&self, query: &str, is_wanted: impl Fn(&Value) -> bool) -> Value {
        eventually(async || {
            let reply = self
                .send(&format!("GET /view.json?{query}"), "Host: localhost")
                .await;
            let view: Value = serde_json::from_str(reply.split_once("\r\n\r\n").unwrap().1).unwrap();
            if is_wanted(&view) { Ok(view) } else { Err(view) }
        })
        .await
    }
}

pub(crate) async fn eventually<T, E: std::fmt::Display>(attempt: impl AsyncFn() -> Result<T, E>) -> T {
    let begun = Instant::now();
    loop {
        match attempt().await {
            Ok(value) => return value,
            Err(error) => assert!(begun.elapsed() < LIMIT, "it is still {error}"),
        }
        sleep(Duration::from_millis(100)).await;
    }
}
