//! Followers as processes, with their locks on a real API server.

use std::{fs, path::Path};

use k8s_openapi::api::coordination::v1::Lease;
use kube::Api;
use leasewarden_controlplane::{ControlPlane, TestNamespace};
use leasewarden_harness::{free_port, require};
use rustix::process::{Pid, Signal, kill_process};
use tempfile::NamedTempFile;
use tokio::process::{Child, Command};

use crate::shop::{STREAM, Shop, eventually, within};

const LEASEWARDEN: &str = env!("CARGO_BIN_EXE_leasewarden");
/// The environment variable that makes a test a replica.
pub(crate) const REPLICA: &str = "LEASEWARDEN_TEST_FOLLOWER";

#[derive(Debug, Clone, Copy)]
pub(crate) enum Program {
    /// `examples/follow.rs`.
    Rust,
    /// `examples/follow.py`, with `leasewarden serve --spread` beside it.
    Python,
    /// The test with this name.
    Test(&'static str),
}

pub(crate) struct Deployment {
    program: Program,
    url: String,
    kubeconfig: NamedTempFile,
    leases: Api<Lease>,
    _namespace: TestNamespace,
}

impl Deployment {
    pub(crate) async fn new(shop: &Shop, program: Program) -> Self {
        let cluster = ControlPlane::shared().await;
        let namespace = cluster.namespace("follow").await.unwrap();
        let config = fs::read_to_string(cluster.kubeconfig_path()).unwrap();
        let mut config: serde_json::Value = serde_saphyr::from_str(&config).unwrap();
        for context in config["contexts"].as_array_mut().unwrap() {
            context["context"]["namespace"] = namespace.name().into();
        }
        let kubeconfig = NamedTempFile::new().unwrap();
        fs::write(&kubeconfig, config.to_string()).unwrap();
        Self {
            program,
            url: shop.url.clone(),
            kubeconfig,
            leases: Api::namespaced(cluster.client().unwrap(), namespace.name()),
            _namespace: namespace,
        }
    }

    pub(crate) fn start(&self, name: &str) -> Replica {
        let log = tempfile::Builder::new().append(true).tempfile().unwrap();
        let spawn = |command: &mut Command| {
            command
                .env("KUBECONFIG", self.kubeconfig.path())
                .env("POD_NAME", name)
                .env("MONGODB_URL", &self.url)
                .stdout(log.as_file().try_clone().unwrap())
                .stderr(log.as_file().try_clone().unwrap())
                .kill_on_drop(true)
                .spawn()
                .expect("the program exists: run `cargo build --features cli --examples`")
        };
        let mut sidecar = None;
        let program = match self.program {
            Program::Rust => spawn(&mut Command::new(
                Path::new(LEASEWARDEN).with_file_name("examples/follow"),
            )),
            Program::Test(test) => {
                let mut command = Command::new(std::env::current_exe().unwrap());
                spawn(command.args([test, "--exact", "--nocapture"]).env(REPLICA, "1"))
            }
            Program::Python => {
                require("python-with-pymongo");
                let address = format!("127.0.0.1:{}", free_port());
                sidecar = Some(spawn(
                    Command::new(LEASEWARDEN).args(["serve", "--spread", "--listen", &address]),
                ));
                let mut command = Command::new("python-with-pymongo");
                command
                    .args(["-B", "examples/follow.py"])
                    .env("PYTHONPATH", "clients/python/src");
                spawn(command.env("LEASEWARDEN_URL", format!("http://{address}")))
            }
        };
        Replica {
            name: name.to_owned(),
            program,
            sidecar,
            log,
        }
    }

    /// Runs `leasewarden transfer`. It is refused while nobody leads, so this tries until it succeeds.
    pub(crate) async fn transfer(&self) {
        eventually("the stream is transferred", async || {
            let mut transfer = Command::new(LEASEWARDEN);
            transfer
                .args(["transfer", STREAM])
                .env("KUBECONFIG", self.kubeconfig.path());
            let status = transfer.kill_on_drop(true).status().await.unwrap();
            status.success().then_some(())
        })
        .await;
    }

    /// Waits until one of the replicas holds the Lease, and takes it from the list.
    pub(crate) async fn take_leader(&self, replicas: &mut Vec<Replica>) -> Replica {
        let index = eventually("a replica leads", async || {
            let lease = self.leases.get(STREAM).await.ok()?;
            let holder = lease.spec?.holder_identity?;
            replicas
                .iter()
                .position(|replica| holder.starts_with(&replica.name))
        })
        .await;
        replicas.remove(index)
    }
}

/// The processes of one Pod. They are killed when this is dropped.
pub(crate) struct Replica {
    name: String,
    pub(crate) program: Child,
    pub(crate) sidecar: Option<Child>,
    log: NamedTempFile,
}

impl Replica {
    pub(crate) fn signal(&self, signal: Signal) {
        for process in self.sidecar.iter().chain([&self.program]) {
            let pid = Pid::from_raw(process.id().unwrap().cast_signed()).unwrap();
            kill_process(pid, signal).unwrap();
        }
    }

    /// Sends SIGTERM, and waits for a clean exit.
    pub(crate) async fn terminate(mut self) {
        self.signal(Signal::TERM);
        let status = within("it exits", self.program.wait()).await.unwrap();
        assert!(status.success(), "{status}");
        if let Some(sidecar) = &mut self.sidecar {
            within("the sidecar exits", sidecar.wait()).await.unwrap();
        }
    }

    pub(crate) async fn logs(&self, text: &str) {
        eventually(text, async || fs::read_to_string(&self.log).ok()?.find(text)).await;
    }

    pub(crate) fn clear_log(&self) {
        self.log.as_file().set_len(0).unwrap();
    }
}

impl Drop for Replica {
    fn drop(&mut self) {
        // Shown if the test fails.
        eprintln!(
            "{}:\n{}",
            self.name,
            fs::read_to_string(&self.log).unwrap_or_default()
        );
    }
}
