//! The subcommands that people and scripts use, through the built program and a real API server.

mod all_clear;
mod doctor;
mod empty_values;
mod names;
mod near_misses;
mod output;
mod release;
mod streams;
mod tables;
mod usage;

use leasewarden_controlplane::ControlPlane;
use leasewarden_faultproxy::{Canned, Fault, FaultProxy, Match, Rule, StatusCode};
use leasewarden_harness::{Output, install_crd};

use crate::support::*;

/// A namespace whose commands reach the API server through a proxy.
struct Place {
    ns: Namespace,
    proxy: FaultProxy,
}

impl Place {
    async fn new(name: &str) -> Self {
        let mut ns = Namespace::new(name).await;
        let proxy = ns.behind_proxy();
        Self { ns, proxy }
    }

    /// Hides the CRD from now on, as if it was not installed. Other tests need it, so it is not deleted.
    fn without_operator(&self) -> Rule {
        let missing = Canned::status(StatusCode::NOT_FOUND, "NotFound");
        self.proxy
            .rule(Match::any().path("/changestreamleaders"), Fault::Respond(missing))
    }

    fn start(&self, args: &[&str]) -> Process {
        Process::start(&mut self.ns.command(args))
    }

    async fn run(&self, args: &[&str]) -> Output {
        output(&mut self.ns.command(args)).await
    }

    /// Starts an operator for this namespace.
    async fn operator(&self) -> Process {
        install_crd(&self.ns.client).await;
        let mut command = self.ns.command(&[
            "operator",
            "--metrics-bind-address=",
            "--health-probe-bind-address=",
        ]);
        command.env("KUBECONFIG", ControlPlane::shared().await.kubeconfig_path());
        Process::start(command.env("LEASEWARDEN_LEADER_ELECTION_NAMESPACE", self.ns.name()))
    }
}
