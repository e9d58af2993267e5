//! Pods that hold a lock with crash takeover, and standbys that run on the node itself.

use std::{
    io::{BufRead, BufReader},
    path::{Path, PathBuf},
    process::{Command, Stdio},
    sync::{Arc, Mutex},
    time::Instant,
};

use leasewarden_e2e::eventually;
use leasewarden_harness::{Process, command};
use serde_json::{Value, json};

use crate::support::{Namespace, Release, node};

/// The folder with `leasewarden`, `released` and `pause`. Pods have it as `/programs`.
fn programs() -> PathBuf {
    std::env::var_os("LEASEWARDEN_E2E_PROGRAMS").unwrap().into()
}

/// Installs the operator with crash takeover for this namespace.
pub(crate) fn install(namespace: &Namespace) -> Release<'_> {
    namespace.kubectl(&[
        "label",
        "namespace",
        &namespace.0,
        "pod-security.kubernetes.io/enforce-",
    ]);
    let namespaces = format!("operator.crashTakeover.namespaces=[{:?}]", namespace.0);
    Release::install(
        "crash",
        namespace,
        &[
            &namespaces,
            "replicaCount=1",
            r#"worker.serviceAccounts=[{"name": "default"}]"#,
        ],
    )
}

/// Starts a Pod that leads the stream of its name. `change` edits its spec.
pub(crate) fn start_holder(namespace: &Namespace, name: &str, ttl: &str, change: impl FnOnce(&mut Value)) {
    let mut spec = json!({
        "restartPolicy": "Never", "terminationGracePeriodSeconds": 2,
        "volumes": [{"name": "programs", "hostPath": {"path": programs()}}, {"name": "scratch", "emptyDir": {"sizeLimit": "1Mi"}}],
        "containers": [{
            "name": "holder", "image": concat!("ghcr.io/leasewarden/leasewarden:", env!("CARGO_PKG_VERSION")),
            "args": ["run", name, format!("--ttl={ttl}"), "--", "/programs/pause"],
            "env": [{"name": "LEASEWARDEN_CRASH_TAKEOVER", "value": "true"}],
            "securityContext": {"readOnlyRootFilesystem": true, "runAsNonRoot": true},
            "volumeMounts": [{"name": "programs", "mountPath": "/programs"}, {"name": "scratch", "mountPath": "/scratch"}],
        }],
    });
    change(&mut spec);
    node().apply(&json!({"apiVersion": "v1", "kind": "Pod", "metadata": {"name": name, "namespace": namespace.0}, "spec": spec})).unwrap();
}

/// Waits until the Pod runs its command. Returns the processes of `run`, the supervisor and the command.
pub(crate) fn processes(namespace: &Namespace, pod: &str) -> [u32; 3] {
    let child = |parent: u32| {
        let found = Command::new("pgrep")
            .args(["-P", &parent.to_string()])
            .output()
            .unwrap();
        String::from_utf8_lossy(&found.stdout).trim().parse().ok()
    };
    eventually(format!("{pod} runs its command"), || {
        let run = node()
            .process_of(&namespace.0, pod)
            .ok()
            .filter(|run| is_alive(*run))?;
        let supervisor = child(run)?;
        Some([run, supervisor, child(supervisor)?])
    })
}

/// False for a zombie too.
pub(crate) fn is_alive(process: u32) -> bool {
    Path::new(&format!("/proc/{process}/exe")).exists()
}

pub(crate) fn signal(signal: &str, process: u32) {
    assert!(
        Command::new("kill")
            .args([signal, &process.to_string()])
            .status()
            .unwrap()
            .success()
    );
}

/// Starts a standby. When it leads, it prints `took over, alive: [ … ]` with those of `processes` that still run.
pub(crate) fn standby(program: &str, namespace: &Namespace, stream: &str, processes: &[u32]) -> Running {
    let script = r#"echo "took over, alive: [$(for p; do test -e /proc/$p/exe && echo $p; done | xargs)]""#;
    let mut command = command(programs().join(program));
    command.args([
        "run",
        stream,
        "-n",
        &namespace.0,
        "--ttl=1h",
        "--log=info",
        "--",
        "sh",
        "-c",
        script,
        "sh",
    ]);
    let standby = Running::start(command.args(processes.iter().map(u32::to_string)));
    standby.wait_for("standing by");
    standby
}

/// A process on the node, and its lines with their times. It is killed when this is dropped.
pub(crate) struct Running {
    _process: Process,
    lines: Arc<Mutex<Vec<(Instant, String)>>>,
}

impl Running {
    pub(crate) fn start(command: &mut Command) -> Self {
        let (reader, writer) = std::io::pipe().unwrap();
        command.env("KUBECONFIG", node().plane().kubeconfig_path());
        command.stdin(Stdio::piped()).stdout(writer.try_clone().unwrap());
        let process = Process::start_uncaptured(command.stderr(writer));
        let lines = Arc::<Mutex<Vec<_>>>::default();
        let sink = Arc::clone(&lines);
        std::thread::spawn(move || {
            for line in BufReader::new(reader).lines().map_while(Result::ok) {
                sink.lock().unwrap().push((Instant::now(), line));
            }
        });
        Self {
            _process: process,
            lines,
        }
    }

    /// The first line with this text.
    pub(crate) fn find(&self, text: &str) -> Option<(Instant, String)> {
        self.lines
            .lock()
            .unwrap()
            .iter()
            .find(|(_, line)| line.contains(text))
            .cloned()
    }

    pub(crate) fn wait_for(&self, text: &str) -> (Instant, String) {
        eventually(text, || self.find(text))
    }
}
