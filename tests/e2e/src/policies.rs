//! Enforces network policies. The node's network plugin does not do that, so this runs kube-router, with its other functions switched off.

use std::process::Command;

use leasewarden_controlplane::locate;
use leasewarden_harness::Process;

use crate::node::{Error, Node, run, start};

/// Network policies are enforced until this is dropped.
#[derive(Debug)]
pub struct Policies(Process);

impl Policies {
    /// Starts to enforce them. This returns before they take effect.
    ///
    /// # Errors
    /// If kube-router cannot be built or started.
    pub fn enforce(node: &Node) -> Result<Self, Error> {
        let mut router = Command::new(locate("kube-router")?);
        router
            .args([
                "--run-firewall=true",
                "--run-router=false",
                "--run-service-proxy=false",
            ])
            .args(["--health-port=0", "--service-cluster-ip-range=10.0.0.0/24"])
            .arg(format!("--hostname-override={}", Node::NAME))
            .arg("--kubeconfig")
            .arg(node.plane().kubeconfig_path());
        start("kube-router", node.folder(), &mut router).map(Self)
    }
}

impl Drop for Policies {
    /// Deletes all rules of the table, because only kube-router has some there.
    fn drop(&mut self) {
        self.0.kill();
        for what in ["--flush", "--delete-chain"] {
            let _ = run(Command::new("iptables").arg(what));
        }
    }
}
