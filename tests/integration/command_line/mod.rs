//! The subcommands that people and scripts use, through the built program and a real API server.

mod all_clear;
mod doctor;
mod names;
mod near_misses;
mod output;
mod release;
mod streams;

use std::{path::PathBuf, process::Stdio};

use leasewarden_controlplane::ControlPlane;
use leasewarden_faultproxy::{Canned, Fault, FaultProxy, Match, Rule, StatusCode};
use tokio::process::{Child, Command};

use crate::support::*;

/// A namespace, and a kubeconfig for it that leads through a proxy.
struct Place {
    world: World,
    proxy: FaultProxy,
    folder: tempfile::TempDir,
    kubeconfig: PathBuf,
}

/// The output of a command, and its exit code.
#[derive(Debug)]
struct Printed {
    code: Option<i32>,
    out: String,
    err: String,
}

impl Place {
    async fn new(name: &str) -> Self {
        let world = World::new(name).await;
        let (proxy, folder) = (world.proxy(), tempfile::tempdir().unwrap());
        let kubeconfig = folder.path().join("config");
        proxy.write_kubeconfig(&kubeconfig).unwrap();
        Self {
            world,
            proxy,
            folder,
            kubeconfig,
        }
    }

    /// Hides the CRD from now on, as if it was not installed. Other tests need it, so it is not deleted.
    fn without_operator(&self) -> Rule {
        let missing = Canned::status(StatusCode::NOT_FOUND, "NotFound");
        self.proxy
            .rule(Match::any().path("/changestreamleaders"), Fault::Respond(missing))
    }

    fn command(&self, args: &[&str]) -> Command {
        let mut command = Command::new(env!("CARGO_BIN_EXE_leasewarden"));
        command
            .args(args)
            .env("KUBECONFIG", &self.kubeconfig)
            .env("LEASEWARDEN_NAMESPACE", self.world.ns())
            .stdin(Stdio::null())
            .kill_on_drop(true);
        command
    }

    async fn run(&self, args: &[&str]) -> Printed {
        print(self.command(args)).await
    }

    /// Starts an operator for this namespace. It ends when this is dropped.
    async fn operator(&self) -> Child {
        crate::operator::install_crd(&self.world.client).await;
        let mut command = self.command(&[
            "operator",
            "--metrics-bind-address=",
            "--health-probe-bind-address=",
        ]);
        command.env("KUBECONFIG", ControlPlane::shared().await.kubeconfig_path());
        command.env("LEASEWARDEN_LEADER_ELECTION_NAMESPACE", self.world.ns());
        command.stderr(Stdio::null()).spawn().unwrap()
    }
}

async fn print(mut command: Command) -> Printed {
    let output = command.output().await.unwrap();
    let text = |bytes: Vec<u8>| String::from_utf8(bytes).unwrap();
    Printed {
        code: output.status.code(),
        out: text(output.stdout),
        err: text(output.stderr),
    }
}
