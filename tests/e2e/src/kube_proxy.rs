//! Routes the addresses of Services with kube-proxy. It runs only during the tests that need it.

use std::{path::PathBuf, process::Command};

use leasewarden_controlplane::locate;
use leasewarden_harness::Process;

use crate::node::{Error, Node, run, start};

/// The node has no default route. Without this one, a connection fails before kube-proxy's rules see it.
const ROUTE: [&str; 3] = ["10.0.0.0/24", "dev", "cni0"];

/// The node can reach Services until this is dropped.
#[derive(Debug)]
pub struct KubeProxy {
    program: PathBuf,
    process: Process,
}

impl KubeProxy {
    /// Starts it. This returns before its rules take effect.
    ///
    /// # Errors
    /// If kube-proxy cannot be installed or started.
    pub fn start(node: &Node) -> Result<Self, Error> {
        run(Command::new("ip").args(["route", "replace"]).args(ROUTE))?;
        let program = locate("kube-proxy")?;
        let mut proxy = Command::new(&program);
        proxy
            .args(["--proxy-mode=iptables", "--iptables-localhost-nodeports=false"])
            // Leave the sysctls alone: the size of the conntrack table belongs to the whole machine.
            .args([
                "--conntrack-max-per-core=0",
                "--conntrack-tcp-timeout-established=0",
                "--conntrack-tcp-timeout-close-wait=0",
            ])
            .arg(format!("--hostname-override={}", Node::NAME))
            .arg("--kubeconfig")
            .arg(node.plane().kubeconfig_path());
        let process = start("kube-proxy", node.folder(), &mut proxy)?;
        Ok(Self { program, process })
    }
}

impl Drop for KubeProxy {
    fn drop(&mut self) {
        self.process.kill();
        let _ = run(Command::new(&self.program).arg("--cleanup"));
        let _ = run(Command::new("ip").args(["route", "delete"]).args(ROUTE));
    }
}
