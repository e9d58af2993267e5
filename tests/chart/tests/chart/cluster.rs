//! Runs Helm on a control plane of its own, because each release installs the CRD, and a cluster has only one. There are no nodes, so no
//! Pod runs.

use std::{path::Path, process::Command};

use leasewarden_controlplane::ControlPlane;
use serde_json::Value;

use crate::support::{chart, helm, output, values_file};

pub(crate) const CRD: &str = "changestreamleaders.leasewarden.dev";

/// The control plane of one test, which its cases share.
pub(crate) struct Cluster(pub(crate) ControlPlane);

impl Cluster {
    /// Runs the cases in turn, because a control plane takes longer to start than most of them run. Each case begins without the CRD,
    /// and must use namespaces of its own.
    pub(crate) fn runs(cases: &[fn(&Self)]) {
        let plane = ControlPlane::builder().without_controller_manager();
        let cluster = Self(plane.start_blocking().unwrap());
        for case in cases {
            case(&cluster);
            cluster
                .kubectl(&["delete", "crd", CRD, "--ignore-not-found", "--timeout=120s"])
                .unwrap();
        }
    }

    pub(crate) fn release(&self, verb: &[&str], namespace: &str, values: &Value) -> Result<String, String> {
        self.release_of(&chart(), verb, namespace, values)
    }

    pub(crate) fn release_of(
        &self,
        chart: &Path,
        verb: &[&str],
        namespace: &str,
        values: &Value,
    ) -> Result<String, String> {
        let file = values_file(values);
        let mut helm = helm(&self.0);
        helm.args(verb)
            .arg("lw")
            .arg(chart)
            .args(["--namespace", namespace, "--values"])
            .arg(file.path());
        output(&mut helm)
    }

    pub(crate) fn uninstall(&self, namespace: &str) -> String {
        output(helm(&self.0).args(["uninstall", "lw", "--namespace", namespace])).unwrap()
    }

    pub(crate) fn kubectl(&self, arguments: &[&str]) -> Result<String, String> {
        output(self.0.kubectl().args(arguments))
    }

    pub(crate) fn get(&self, namespace: &str, what: &str) -> Value {
        let said = self
            .kubectl(&["get", what, "-n", namespace, "-o", "json"])
            .unwrap();
        serde_json::from_str(&said).unwrap()
    }

    /// Makes `worker-1` the holder of a Lease.
    pub(crate) fn acquire(&self, namespace: &str, lease: &str) {
        let mut held = self.get(namespace, &format!("lease/{lease}"));
        held["spec"]["holderIdentity"] = "worker-1".into();
        let file = values_file(&held);
        let mut replace: Command = self.0.kubectl();
        replace.args(["replace", "-f"]).arg(file.path());
        output(&mut replace).unwrap();
    }
}
