//! Followers as processes, with their locks on a real API server.

use std::process::Command;

use k8s_openapi::api::coordination::v1::Lease;
use leasewarden_harness::{
    Namespace, Process, Signal, built, command, eventually_within, free_port, leasewarden, output_within,
    require, this_test,
};

use super::shop::{PATIENCE, STREAM, Shop};

/// The environment variable that makes a test a replica.
pub(crate) const REPLICA: &str = "LEASEWARDEN_TEST_FOLLOWER";

#[derive(Debug, Clone, Copy)]
pub(crate) enum Program {
    /// `examples/follow.rs`.
    Rust,
    /// `examples/follow.py`, with `leasewarden serve --spread` beside it.
    Python,
    /// The calling test.
    Test,
}

/// Runs the calling test again, with [`REPLICA`] set.
pub(crate) fn test_as_replica() -> Command {
    let mut command = this_test();
    command.env(REPLICA, "1");
    command
}

/// Runs a script with our package, and with `leasewarden serve` at this address.
pub(crate) fn python(script: &str, address: &str) -> Command {
    require("python-with-pymongo");
    let mut command = command("python-with-pymongo");
    command
        .args(["-B", script])
        .env("PYTHONPATH", "clients/python/src")
        .env("LEASEWARDEN_URL", format!("http://{address}"));
    command
}

pub(crate) struct Deployment {
    program: Program,
    url: String,
    namespace: Namespace,
}

impl Deployment {
    pub(crate) async fn new(shop: &Shop, program: Program) -> Self {
        let mut namespace = Namespace::new("follow").await;
        namespace.put_into_kubeconfig();
        Self {
            program,
            url: shop.url.clone(),
            namespace,
        }
    }

    pub(crate) fn start(&self, name: &str) -> Replica {
        let spawn = |command: &mut Command| {
            command.env("KUBECONFIG", &self.namespace.kubeconfig);
            Process::start(command.env("POD_NAME", name).env("MONGODB_URL", &self.url))
        };
        let mut sidecar = None;
        let program = match self.program {
            Program::Rust => spawn(&mut command(built("examples/follow"))),
            Program::Test => spawn(&mut test_as_replica()),
            Program::Python => {
                let address = format!("127.0.0.1:{}", free_port());
                sidecar = Some(spawn(&mut leasewarden(&[
                    "serve", "--spread", "--listen", &address,
                ])));
                spawn(&mut python("examples/follow.py", &address))
            }
        };
        Replica {
            name: name.to_owned(),
            program,
            sidecar,
            cleared: [0; 2],
        }
    }

    /// Runs `leasewarden transfer`. A replica must lead.
    pub(crate) async fn transfer(&self) {
        let mut transfer = self.namespace.command(&["transfer", STREAM, "--timeout=4m"]);
        output_within(PATIENCE, &mut transfer).await.success();
    }

    /// Waits until one of the replicas holds the Lease, and takes it from the list.
    pub(crate) async fn take_leader(&self, replicas: &mut Vec<Replica>) -> Replica {
        let index = eventually_within(PATIENCE, "a replica leads", async || {
            let lease = self.namespace.api::<Lease>().get(STREAM).await.ok()?;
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
    pub(crate) program: Process,
    pub(crate) sidecar: Option<Process>,
    /// How much of the program's standard output and standard error [`logs`](Self::logs) ignores.
    cleared: [usize; 2],
}

impl Replica {
    pub(crate) fn signal(&self, signal: Signal) {
        for process in self.sidecar.iter().chain([&self.program]) {
            process.signal(signal);
        }
    }

    /// Sends SIGTERM, and waits for a clean exit.
    pub(crate) async fn terminate(mut self) {
        self.signal(Signal::TERM);
        let status = self.program.ends_within(PATIENCE).await;
        assert!(status.success(), "{status}");
        if let Some(sidecar) = &mut self.sidecar {
            sidecar.ends_within(PATIENCE).await;
        }
    }

    pub(crate) async fn logs(&self, text: &str) {
        let [stdout, stderr] = self.cleared;
        eventually_within(PATIENCE, text, async || {
            self.program.stdout()[stdout..].contains(text) || self.program.stderr()[stderr..].contains(text)
        })
        .await;
    }

    pub(crate) fn clear_log(&mut self) {
        self.cleared = [self.program.stdout().len(), self.program.stderr().len()];
    }
}
