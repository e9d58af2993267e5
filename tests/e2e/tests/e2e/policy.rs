//! The operator in a namespace with the rules of strict platforms: assigned users, quotas, sidecars, and no traffic by default. For each
//! connection that a network policy refuses, the test shows that another client can make it.

use std::process::Command;

use leasewarden_e2e::{Policies, eventually};
use serde_json::{Value, json};

use crate::support::{Namespace, Release, chart, forget_crd, node};

/// The node's address, where the API server listens, and the kubelet.
const NODE: &str = "10.88.0.1";

/// A Pod's address, and a process in its network namespace.
struct Peer {
    address: String,
    process: u32,
}

impl Peer {
    fn of(namespace: &Namespace, pod: &str) -> Self {
        let address = eventually(format!("{pod} runs"), || {
            let status = namespace.json(&["get", "pod", pod])["status"].clone();
            let running = !status["containerStatuses"][0]["state"]["running"].is_null();
            status["podIP"].as_str().filter(|_| running).map(str::to_owned)
        });
        let process = node().wait_for_process(&namespace.0, pod);
        Self { address, process }
    }

    fn idle(namespace: &Namespace) -> Self {
        node().apply(&idle_pod(namespace)).unwrap();
        Self::of(namespace, "idle")
    }

    /// Whether the Pod can connect to this address. `None` if there was no answer, which proves nothing.
    fn reaches(&self, address: &str, port: u16) -> Option<bool> {
        let network = format!("--net=/proc/{}/ns/net", self.process);
        connects(Command::new("nsenter").args([&network, "timeout"]), address, port)
    }
}

/// A Pod that does nothing, and that the Pod Security Standard `restricted` allows.
fn idle_pod(namespace: &Namespace) -> Value {
    let restricted = json!({
        "allowPrivilegeEscalation": false, "runAsNonRoot": true, "capabilities": {"drop": ["ALL"]},
        "seccompProfile": {"type": "RuntimeDefault"},
    });
    json!({
        "apiVersion": "v1", "kind": "Pod", "metadata": {"name": "idle", "namespace": namespace.0},
        "spec": {
            "automountServiceAccountToken": false, "terminationGracePeriodSeconds": 0, "containers": [{
                "name": "idle", "image": "leasewarden.local/pause:1", "imagePullPolicy": "Never",
                "resources": {"requests": {"cpu": "50m"}, "limits": {"cpu": "100m"}}, "securityContext": restricted,
            }],
        },
    })
}

/// Runs a connection attempt. `command` is continued with the arguments of `timeout`. A policy refuses a connection at once, so a time-out
/// proves nothing, and returns `None`.
fn connects(command: &mut Command, address: &str, port: u16) -> Option<bool> {
    let connect = format!("exec 3<>/dev/tcp/{address}/{port}");
    let done = command.args(["10", "bash", "-c", &connect]).output().unwrap();
    (done.status.code() != Some(124)).then(|| done.status.success())
}

/// Applies the rules of strict platforms to the namespace.
fn impose_rules(namespace: &Namespace) {
    let rules = include_str!("strict.yaml").replace("NAMESPACE", &namespace.0);
    let file = node().folder().join("strict.yaml");
    std::fs::write(&file, rules).unwrap();
    node().kubectl(&["apply", "-f", &file.to_string_lossy()]).unwrap();
    // Admission policies take a moment to apply.
    let mut pod = idle_pod(namespace);
    pod["spec"]["securityContext"] = json!({"runAsUser": 65532, "fsGroup": 65532});
    let file = node().folder().join("chosen-user.json");
    std::fs::write(&file, pod.to_string()).unwrap();
    eventually("users that a Pod chooses are refused", || {
        let create = ["create", "--dry-run=server", "-f", &file.to_string_lossy()];
        let said = node().kubectl(&create).err()?.to_string();
        said.contains("must run as the user and group of its namespace")
            .then_some(())
    });
}

#[test]
fn it_works_under_the_rules_of_strict_platforms() {
    let _enforced = Policies::enforce(node()).unwrap();
    let namespace = Namespace::new("policy");
    let (monitoring, elsewhere) = (Namespace::new("monitoring"), Namespace::new("elsewhere"));
    impose_rules(&namespace);

    // With default values, the quota refuses all Pods. docs/troubleshooting.md says where to find the reason.
    forget_crd();
    let chart = chart();
    node().helm(&["install", "lw", &chart, "-n", "policy"]).unwrap();
    let release = Release {
        name: "lw",
        namespace: &namespace,
    };
    eventually("the ReplicaSet says why there are no Pods", || {
        let about = [
            "describe",
            "replicaset",
            "--selector",
            "app.kubernetes.io/name=leasewarden",
        ];
        namespace.kubectl(&about).contains("is forbidden").then_some(())
    });
    assert_eq!(release.pods(), Vec::<String>::new());

    let port = node().plane().kube_config().cluster_url.port_u16().unwrap();
    let values = json!({
        "resources": {"requests": {"cpu": "50m"}, "limits": {"cpu": "500m"}},
        "networkPolicy": {
            "enabled": true, "apiServerPorts": [port],
            "metricsFrom": [{"namespaceSelector": {"matchLabels": {"kubernetes.io/metadata.name": "monitoring"}}}],
        },
    });
    let file = node().folder().join("strict-values.json");
    std::fs::write(&file, values.to_string()).unwrap();
    let upgrade = [
        "upgrade",
        "lw",
        &chart,
        "-n",
        "policy",
        "--wait",
        "--timeout=180s",
        "--values",
    ];
    node()
        .helm(&[&upgrade[..], &[&file.to_string_lossy()]].concat())
        .unwrap();
    let pod = namespace.json(&["get", "pod", &release.pods()[0]]);
    assert_eq!(pod["spec"]["securityContext"]["runAsUser"], 1_000_650_000);
    assert_eq!(pod["spec"]["containers"][1]["name"], "sidecar");

    // The Pod of `helm test` must get no sidecar, or it would never end.
    let said = node().helm(&["test", "lw", "-n", "policy", "--logs", "--timeout=120s"]);
    assert!(said.unwrap().contains("released it"));

    let operator = Peer::of(&namespace, &release.pods()[0]);
    only_what_is_needed_gets_through(&operator, &Peer::idle(&monitoring), &Peer::idle(&elsewhere));

    let object = json!({
        "apiVersion": "leasewarden.dev/v1beta1", "kind": "ChangeStreamLeader",
        "metadata": {"name": "orders", "namespace": "policy"}, "spec": {"streamName": "orders"},
    });
    node().apply(&object).unwrap();
    eventually("a status is written", || {
        (namespace.status("orders")["conditions"][0]["status"] == "True").then_some(())
    });
    drop(release);
}

fn only_what_is_needed_gets_through(operator: &Peer, prometheus: &Peer, stranger: &Peer) {
    // Incoming traffic: metrics for Prometheus, and probes from the node.
    let metrics = |peer: &Peer| peer.reaches(&operator.address, 8080);
    eventually("only Prometheus reaches the metrics", || {
        (metrics(stranger) == Some(false) && metrics(prometheus) == Some(true)).then_some(())
    });
    let probe = connects(&mut Command::new("timeout"), &operator.address, 8081);
    assert_eq!(probe, Some(true));

    // Outgoing traffic: the API server by its Service, and no other port of the same machine.
    let kubelet = |peer: &Peer| peer.reaches(NODE, 10250);
    eventually("the operator is kept from the kubelet", || {
        (kubelet(operator) == Some(false) && kubelet(stranger) == Some(true)).then_some(())
    });
    assert_eq!(operator.reaches("10.0.0.1", 443), Some(true));
}
