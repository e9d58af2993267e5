//! Runs one version of the program in a namespace of its own.

use std::{
    path::{Path, PathBuf},
    process::Stdio,
    time::Duration,
};

use k8s_openapi::{
    api::coordination::v1::Lease,
    apiextensions_apiserver::pkg::apis::apiextensions::v1::CustomResourceDefinition,
};
use kube::{
    Api, ResourceExt,
    api::{ApiResource, DynamicObject, Patch, PatchParams},
};
use leasewarden::crd::ChangeStreamLeader;
use leasewarden_controlplane::{ControlPlane, TestNamespace};
use serde_json::{Value, json};
use tokio::{
    process::{Child, Command},
    time::{Instant, sleep, timeout},
};

use crate::{
    facts::{Facts, assert_kept},
    released,
};

/// How long to wait for a condition. This is generous on purpose, because a busy machine is slow.
pub(crate) const LIMIT: Duration = Duration::from_secs(60);

/// Waits until `check` succeeds. Its error says what it saw instead.
pub(crate) async fn eventually<T>(check: impl AsyncFn() -> Result<T, String>) -> T {
    let begun = Instant::now();
    loop {
        match check().await {
            Ok(found) => return found,
            Err(seen) => assert!(begun.elapsed() < LIMIT, "{seen}"),
        }
        sleep(Duration::from_millis(100)).await;
    }
}

/// The output of a command that must succeed.
pub(crate) async fn stdout(command: &mut Command) -> String {
    let output = timeout(LIMIT, command.kill_on_drop(true).output())
        .await
        .expect("it ends");
    let output = output.unwrap_or_else(|error| panic!("{command:?}: {error}"));
    assert!(output.status.success(), "{command:?}: {output:?}");
    String::from_utf8(output.stdout).unwrap()
}

/// Observes both versions, and checks that this one has kept the facts of the release.
pub(crate) async fn compare(observe: impl AsyncFn(Stage) -> Facts) {
    let [released, today] = released::programs();
    let released = observe(Stage::new(released).await).await;
    assert_kept(&released, &observe(Stage::new(today).await).await);
}

pub(crate) struct Stage {
    program: PathBuf,
    plane: &'static ControlPlane,
    namespace: TestNamespace,
    home: tempfile::TempDir,
}

impl Stage {
    async fn new(program: PathBuf) -> Self {
        let plane = ControlPlane::shared().await;
        Self {
            program,
            plane,
            namespace: plane.namespace("compatibility").await.unwrap(),
            home: tempfile::tempdir().unwrap(),
        }
    }

    pub(crate) async fn today() -> Self {
        Self::new(env!("CARGO_BIN_EXE_leasewarden").into()).await
    }

    pub(crate) fn home(&self) -> &Path {
        self.home.path()
    }

    /// The program, with the words of `line` as its arguments.
    pub(crate) fn command(&self, line: &str) -> Command {
        let mut command = Command::new(&self.program);
        command
            .args(line.split(' '))
            .env("KUBECONFIG", self.plane.kubeconfig_path());
        command.env("HOME", self.home()).env_remove("XDG_STATE_HOME");
        if !line.contains("--store=local") {
            command.env("LEASEWARDEN_NAMESPACE", self.namespace.name());
        }
        command.stdin(Stdio::null()).kill_on_drop(true);
        command
    }

    pub(crate) async fn json(&self, line: &str) -> Value {
        serde_json::from_str(&stdout(&mut self.command(line)).await).unwrap()
    }

    /// Starts a command that listens on one port.
    pub(crate) async fn start(&self, line: &str) -> Server {
        let log = tempfile::NamedTempFile::new().unwrap();
        let mut command = self.command(line);
        for address in ["LEASEWARDEN_LISTEN", "LEASEWARDEN_METRICS_BIND_ADDRESS"] {
            command.env(address, "127.0.0.1:0");
        }
        command
            .env("LEASEWARDEN_LOG_FORMAT", "json")
            .stdout(Stdio::null());
        let process = command.stderr(log.reopen().unwrap()).spawn().unwrap();
        let url = eventually(async || {
            let log = std::fs::read_to_string(&log).unwrap();
            let mut events = log.lines().flat_map(serde_json::from_str::<Value>);
            events
                .find_map(|event| Some(format!("http://{}", event["address"].as_str()?)))
                .ok_or(log)
        })
        .await;
        Server { process, url }
    }

    pub(crate) async fn operator(&self) -> Server {
        self.start("operator --leader-election=false --health-probe-bind-address=")
            .await
    }

    pub(crate) fn leases(&self) -> Api<Lease> {
        Api::namespaced(self.plane.client().unwrap(), self.namespace.name())
    }

    /// Takes the lock of `orders` from its leader for a moment.
    pub(crate) async fn take_lock_away(&self) {
        let patch = Patch::Merge(json!({"spec": {"holderIdentity": "other", "leaseDurationSeconds": 1}}));
        self.leases()
            .patch("orders", &PatchParams::default(), &patch)
            .await
            .unwrap();
    }

    /// Installs today's CRD. The objects have no Rust type, which could hide what they lose.
    pub(crate) async fn install_crd(&self) -> Api<DynamicObject> {
        let client = self.plane.client().unwrap();
        let (crd, params) = (
            leasewarden::crd::definition(),
            PatchParams::apply("leasewarden-tests").force(),
        );
        let crds = Api::<CustomResourceDefinition>::all(client.clone());
        crds.patch(&crd.name_any(), &params, &Patch::Apply(&crd))
            .await
            .unwrap();
        let resource = ApiResource::erase::<ChangeStreamLeader>(&());
        let objects = Api::namespaced_with(client, self.namespace.name(), &resource);
        eventually(async || {
            objects
                .list(&Default::default())
                .await
                .map_err(|error| error.to_string())
        })
        .await;
        objects
    }
}

/// It is killed when this is dropped.
pub(crate) struct Server {
    pub(crate) process: Child,
    pub(crate) url: String,
}

impl Server {
    /// Sends a GET, or a POST if there is a body. Returns the status with the content type, and the body.
    pub(crate) async fn request(&self, path: &str, body: &str) -> (String, String) {
        let mut curl = Command::new("curl");
        curl.args([
            "-sS",
            "--noproxy",
            "*",
            "--write-out",
            "\n%{http_code} %{content_type}",
        ]);
        if !body.is_empty() {
            curl.args(["--data", body]);
        }
        let reply = stdout(curl.arg(format!("{}{path}", self.url))).await;
        let (body, status) = reply.rsplit_once('\n').unwrap();
        (status.to_owned(), body.to_owned())
    }

    pub(crate) async fn acquire(&self, instance: &str) -> i64 {
        let body = json!({"instance": instance, "ttl_ms": 600_000}).to_string();
        let (_, grant) = self.request("/v1/streams/orders/acquire", &body).await;
        serde_json::from_str::<Value>(&grant).unwrap()["token"]
            .as_i64()
            .expect(&grant)
    }

    /// Waits until the metrics contain `text`, and returns them.
    pub(crate) async fn metrics_with(&self, text: &str) -> String {
        eventually(async || {
            let (_, page) = self.request("/metrics", "").await;
            if page.contains(text) { Ok(page) } else { Err(page) }
        })
        .await
    }
}
