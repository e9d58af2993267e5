//! Shared by the tests: the node, releases of the chart, and workers.

use std::{
    path::{Path, PathBuf},
    sync::OnceLock,
    thread,
    time::Instant,
};

use leasewarden_e2e::{Node, eventually};
use leasewarden_harness::Process;
use serde_json::{Value, json};

/// The node. The first call starts it.
pub(crate) fn node() -> &'static Node {
    static NODE: OnceLock<Node> = OnceLock::new();
    NODE.get_or_init(|| {
        let begun = Instant::now();
        let node = Node::start().unwrap_or_else(|error| panic!("{error}"));
        println!("the node was ready after {:.1} s", begun.elapsed().as_secs_f64());
        node
    })
}

pub(crate) fn chart() -> String {
    let chart = Path::new(env!("CARGO_MANIFEST_DIR")).join("../../charts/leasewarden");
    chart.canonicalize().unwrap().display().to_string()
}

/// A block of YAML in a page of the manual.
pub(crate) fn yaml(page: &str, index: usize) -> &str {
    let rest = page.split("```yaml\n").nth(index + 1).unwrap();
    rest.split_once("\n```").unwrap().0
}

/// A namespace with the Pod Security Standard `restricted`. It is deleted when this is dropped.
pub(crate) struct Namespace(pub(crate) String);

impl Namespace {
    pub(crate) fn new(name: &str) -> Self {
        let labels = json!({"pod-security.kubernetes.io/enforce": "restricted"});
        let namespace =
            json!({"apiVersion": "v1", "kind": "Namespace", "metadata": {"name": name, "labels": labels}});
        node().apply(&namespace).unwrap();
        Self(name.to_owned())
    }

    pub(crate) fn kubectl(&self, args: &[&str]) -> String {
        let all = [&["-n", &self.0], args].concat();
        node().kubectl(&all).unwrap_or_else(|error| panic!("{error}"))
    }

    pub(crate) fn json(&self, args: &[&str]) -> Value {
        let all = [&["-n", &self.0], args].concat();
        node().json(&all).unwrap_or_else(|error| panic!("{error}"))
    }

    pub(crate) fn apply(&self, manifest: &str) {
        let file = node().folder().join("manifest.yaml");
        std::fs::write(&file, manifest).unwrap();
        self.kubectl(&["apply", "--filename", &file.to_string_lossy()]);
    }

    /// Gives a user the role `admin` in this namespace.
    pub(crate) fn add_admin(&self, user: &str) {
        self.kubectl(&[
            "create",
            "rolebinding",
            user,
            "--clusterrole=admin",
            "--user",
            user,
        ]);
    }

    /// The status of a `ChangeStreamLeader`, or null if there is none.
    pub(crate) fn status(&self, name: &str) -> Value {
        let object = node().json(&["get", "csleaders", "-n", &self.0, name]);
        object.map_or_default(|object| object["status"].clone())
    }

    /// Waits until the status shows a leader that is not one of these, and returns it.
    pub(crate) fn leader_but(&self, stream: &str, others: &[&str]) -> String {
        eventually(format!("a leader of {stream} other than {others:?}"), || {
            let status = self.status(stream);
            let holder = status["holderIdentity"].as_str()?.to_owned();
            (!others.contains(&holder.as_str())).then_some(holder)
        })
    }

    /// Waits until the log of a Pod has all these texts, and returns it.
    pub(crate) fn log_with(&self, pod: &str, texts: &[&str]) -> String {
        eventually((pod, "logs", texts), || {
            let log = node().kubectl(&["logs", "-n", &self.0, pod]).unwrap_or_default();
            if texts.iter().all(|text| log.contains(text)) {
                Ok(log)
            } else {
                Err(log)
            }
        })
    }

    pub(crate) fn lease(&self, name: &str) -> Value {
        node()
            .json(&["get", "lease", "-n", &self.0, name])
            .unwrap_or_default()
    }
}

impl Drop for Namespace {
    fn drop(&mut self) {
        // The node ends with the run, so nobody can look at it after a failure.
        if thread::panicking() {
            let left = node().kubectl(&["get", "pods,leases", "-n", &self.0]);
            println!("{}", left.unwrap_or_else(|error| error.to_string()));
        }
        let _ = node().kubectl(&["delete", "namespace", &self.0, "--wait=false"]);
    }
}

/// Deletes the CRD that an earlier release has left. Another release could not install it.
pub(crate) fn forget_crd() {
    let crd = "changestreamleaders.leasewarden.dev";
    node()
        .kubectl(&["delete", "crd", crd, "--ignore-not-found"])
        .unwrap();
}

/// A release of the chart. It is uninstalled when this is dropped.
pub(crate) struct Release<'a> {
    pub(crate) name: &'static str,
    pub(crate) namespace: &'a Namespace,
}

impl<'a> Release<'a> {
    /// Installs the chart with these values, and waits until everything is ready.
    pub(crate) fn install(name: &'static str, namespace: &'a Namespace, values: &[&str]) -> Self {
        forget_crd();
        let chart = chart();
        let mut args = vec![
            "install",
            name,
            &chart,
            "-n",
            &namespace.0,
            "--wait",
            "--timeout=180s",
        ];
        for value in values {
            args.extend(["--set-json", value]);
        }
        let said = node().helm(&args);
        if let Err(error) = said {
            let pods = node()
                .kubectl(&["describe", "pods", "-n", &namespace.0])
                .unwrap_or_default();
            panic!("{error}\n{pods}");
        }
        Self { name, namespace }
    }

    /// The names of the operator's Pods, without those that are being deleted.
    pub(crate) fn pods(&self) -> Vec<String> {
        let label = format!(
            "app.kubernetes.io/instance={},app.kubernetes.io/component=operator",
            self.name
        );
        living(&self.namespace.json(&["get", "pods", "-l", &label]))
    }
}

impl Drop for Release<'_> {
    fn drop(&mut self) {
        let said = node().helm(&[
            "uninstall",
            self.name,
            "-n",
            &self.namespace.0,
            "--wait",
            "--timeout=120s",
        ]);
        // A second panic would hide the first.
        if let (Err(error), false) = (said, thread::panicking()) {
            panic!("{error}");
        }
    }
}

pub(crate) fn living(pods: &Value) -> Vec<String> {
    let pods = pods["items"].as_array().cloned().unwrap_or_default();
    let living = pods
        .iter()
        .filter(|pod| pod["metadata"]["deletionTimestamp"].is_null());
    living
        .filter_map(|pod| Some(pod["metadata"]["name"].as_str()?.to_owned()))
        .collect()
}

/// The value `worker.serviceAccounts` for the workers in these namespaces.
pub(crate) fn accounts(namespaces: &[&Namespace]) -> String {
    let accounts: Vec<_> = namespaces
        .iter()
        .map(|namespace| json!({"name": "worker", "namespace": namespace.0}))
        .collect();
    format!("worker.serviceAccounts={}", Value::from(accounts))
}

/// The security context of a container that meets the standard `restricted`, and has a read-only root.
pub(crate) fn restricted() -> Value {
    json!({
        "allowPrivilegeEscalation": false, "readOnlyRootFilesystem": true, "runAsNonRoot": true,
        "capabilities": {"drop": ["ALL"]}, "seccompProfile": {"type": "RuntimeDefault"},
    })
}

/// Starts workers. They run `examples/coordinator.rs`, which competes for `orders` and `payments`.
pub(crate) fn workers(namespace: &Namespace, account: &str, replicas: u32) {
    let container = json!({
        "name": "worker", "image": "leasewarden.local/coordinator:1", "imagePullPolicy": "Never",
        "env": [{"name": "POD_NAME", "valueFrom": {"fieldRef": {"fieldPath": "metadata.name"}}}],
        "securityContext": restricted(),
    });
    let labels = json!({"app": "worker"});
    node()
        .apply(&json!({
            "apiVersion": "v1", "kind": "ServiceAccount", "metadata": {"name": account, "namespace": namespace.0},
        }))
        .unwrap();
    node()
        .apply(&json!({
            "apiVersion": "apps/v1", "kind": "Deployment", "metadata": {"name": "worker", "namespace": namespace.0},
            "spec": {
                "replicas": replicas, "selector": {"matchLabels": labels}, "template": {
                    "metadata": {"labels": labels},
                    "spec": {"serviceAccountName": account, "terminationGracePeriodSeconds": 30, "containers": [container]},
                },
            },
        }))
        .unwrap();
}

/// The Pod of an instance. An instance id is the Pod's name and a random part.
pub(crate) fn pod_of(holder: &str) -> String {
    holder.rsplit_once('_').map_or_default(|(pod, _)| pod.to_owned())
}

/// Writes a command's output to `target/e2e`, so that you can read it, or show it in the docs.
pub(crate) fn keep(name: &str, text: &str) {
    let folder = Path::new(env!("CARGO_MANIFEST_DIR")).join("../../target/e2e");
    std::fs::create_dir_all(&folder).unwrap();
    std::fs::write(folder.join(name), format!("{}\n", text.trim_end())).unwrap();
}

/// Records kubectl's output until this is dropped.
pub(crate) struct Recording {
    _process: Process,
    file: PathBuf,
}

impl Recording {
    pub(crate) fn start(name: &str, args: &[&str]) -> Self {
        let file = node().folder().join(name);
        let out = std::fs::File::create(&file).unwrap();
        Self {
            _process: Process::start_uncaptured(node().plane().kubectl().args(args).stdout(out)),
            file,
        }
    }

    pub(crate) fn text(&self) -> String {
        std::fs::read_to_string(&self.file).unwrap_or_default()
    }
}
