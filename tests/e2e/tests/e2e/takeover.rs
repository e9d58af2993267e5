//! Crash takeover on a real kubelet. No lock expires during the test, and the standbys are those of the previous release.

use std::{fs, io::Write, net::TcpStream, path::Path, process::Command};

use leasewarden_e2e::{Node, eventually};
use serde_json::{Value, json};

use crate::{
    holders::{Running, install, is_alive, processes, signal, standby, start_holder},
    support::{Namespace, node},
};

const TTL: &str = "1h";

/// A Pod that leads, and a standby.
struct Pair {
    name: &'static str,
    /// The first process of the container.
    process: u32,
    standby: Running,
}

impl Pair {
    /// Starts a Pod for each name, with these fields in its spec.
    fn start<const N: usize>(namespace: &Namespace, pods: [(&'static str, Value); N]) -> [Self; N] {
        for (name, fields) in &pods {
            start_holder(namespace, name, TTL, |spec| {
                spec.as_object_mut()
                    .unwrap()
                    .extend(fields.as_object().unwrap().clone());
            });
        }
        pods.map(|(name, _)| {
            let all = processes(namespace, name);
            assert!(term(namespace, name)["container"].is_string(), "{name}");
            Self {
                name,
                process: all[0],
                standby: standby("released", namespace, name, &all),
            }
        })
    }

    fn is_taken_over_after_its_end(&self) {
        let (_, line) = eventually(format!("a takeover of {}", self.name), || {
            self.standby.find("took over")
        });
        assert_eq!(line, "took over, alive: []", "{}", self.name);
    }

    /// Also shows that the operator has seen all earlier statuses.
    fn crash(&self) {
        signal("-KILL", self.process);
        self.is_taken_over_after_its_end();
    }

    fn is_not_taken_over(&self) {
        assert_eq!(self.standby.find("took over"), None, "{}", self.name);
    }
}

fn term(namespace: &Namespace, stream: &str) -> Value {
    let text = &namespace.lease(stream)["metadata"]["annotations"]["leasewarden.dev/term"];
    serde_json::from_str(text.as_str().unwrap_or("null")).unwrap()
}

fn container_status(namespace: &Namespace, pod: &str) -> Value {
    namespace.json(&["get", "pod", pod])["status"]["containerStatuses"][0].take()
}

// One test, because each would have to install the operator.
#[test]
fn a_lock_is_released_after_its_container_has_ended_and_never_before() {
    let namespace = Namespace::new("crash");
    let _release = install(&namespace);
    std::thread::scope(|scope| {
        // Both spend most of their time waiting for the kubelet.
        start_holder(&namespace, "loop", TTL, |spec| {
            spec["restartPolicy"] = "Always".into();
        });
        scope.spawn(|| each_crash_of_a_loop_is_released(&namespace));
        each_end_of_a_container_is_released(&namespace);
        an_eviction_is_released(&namespace);
    });
    some_holders_write_no_hash(&namespace);
    faults_of_the_node_prove_nothing(&namespace);
}

fn each_crash_of_a_loop_is_released(namespace: &Namespace) {
    for transitions in 1..=3 {
        let [process, ..] = processes(namespace, "loop");
        let held = term(namespace, "loop");
        assert!(
            held["transitions"] == transitions && held["released"].is_null(),
            "{held}"
        );
        // To the operator, this looks like a container that was killed for its memory.
        assert_eq!(
            held["work"]["failures"].as_i64().unwrap_or(0),
            transitions - 1,
            "{held}"
        );
        signal("-KILL", process);
        eventually("the lock is released", || {
            (term(namespace, "loop") != held).then_some(())
        });
    }
    namespace.kubectl(&["delete", "pod", "loop", "--wait=false"]);
}

fn each_end_of_a_container_is_released(namespace: &Namespace) {
    let [deleted, shared, host] = Pair::start(
        namespace,
        [
            ("deleted", json!({})),
            ("shared", json!({"shareProcessNamespace": true})),
            ("host", json!({"hostPID": true})),
        ],
    );
    // A stopped holder cannot release its lock during the grace period.
    signal("-STOP", deleted.process);
    namespace.kubectl(&["delete", "pod", deleted.name, "--wait=false"]);
    shared.crash();
    host.crash();
    deleted.is_taken_over_after_its_end();
    // A standby without crash takeover must not pass on the hash of its predecessor.
    assert_eq!(term(namespace, host.name)["container"], Value::Null);
}

/// The kubelet sometimes removes an evicted container before it has read the exit (kubernetes/kubernetes#122160). Then no proof
/// exists, and the lock must expire. So this evicts Pods until the kubelet reports an exit.
fn an_eviction_is_released(namespace: &Namespace) {
    for attempt in 1..=10 {
        let [evicted] = Pair::start(namespace, [(format!("evicted-{attempt}").leak(), json!({}))]);
        signal("-STOP", evicted.process);
        fs::write(
            format!("/proc/{}/root/scratch/too-much", evicted.process),
            vec![1; 2 << 20],
        )
        .unwrap();
        let end = eventually(format!("the kubelet evicts {}", evicted.name), || {
            let status = container_status(namespace, evicted.name);
            status["state"].get("terminated").cloned().ok_or(status)
        });
        if end["reason"] != "ContainerStatusUnknown" {
            return evicted.is_taken_over_after_its_end();
        }
        println!("the kubelet lost the exit of {}", evicted.name);
    }
    panic!("the kubelet reported the exit of no evicted container");
}

fn some_holders_write_no_hash(namespace: &Namespace) {
    let cases = [
        (
            "min-hold",
            "args",
            json!(["run", "min-hold", "--min-hold=1h", "--", "/programs/pause"]),
        ),
        ("other-path", "terminationMessagePath", json!("/dev/other")),
        ("not-asked", "env", json!([])),
        (
            "serve",
            "args",
            json!([
                "serve",
                "--listen=:7070",
                "--token-file=/var/run/secrets/kubernetes.io/serviceaccount/namespace"
            ]),
        ),
    ];
    for (name, field, value) in &cases {
        start_holder(namespace, name, TTL, |spec| {
            spec["containers"][0][field] = value.clone();
        });
    }
    let _caller = eventually("serve accepts a caller", || {
        let pod = namespace.json(&["get", "pod", "serve"]);
        let mut caller = TcpStream::connect((pod["status"]["podIP"].as_str()?, 7070)).ok()?;
        let request = "POST /v1/streams/serve/lead HTTP/1.1\r\nHost: test\r\nAuthorization: Bearer crash\r\nContent-Length: 0\r\n\r\n";
        caller.write_all(request.as_bytes()).ok()?;
        Some(caller)
    });
    for (name, ..) in cases {
        let term = eventually(format!("{name} leads"), || {
            Some(term(namespace, name)).filter(Value::is_object)
        });
        assert_eq!(term["container"], Value::Null, "{name}");
    }
}

fn faults_of_the_node_prove_nothing(namespace: &Namespace) {
    namespace.kubectl(&["label", "node", Node::NAME, "admits=yes"]);
    // The kubelet kills what is left of a Pod that does not restart.
    let restarts = || json!({"restartPolicy": "Always"});
    let [untouched, forced, no_shim, no_state, failed, rejected] = Pair::start(
        namespace,
        [
            ("untouched", json!({})),
            ("forced", json!({})),
            ("no-shim", restarts()),
            ("no-state", restarts()),
            ("failed", json!({})),
            ("rejected", json!({"nodeSelector": {"admits": "yes"}})),
        ],
    );
    for pair in [&forced, &no_shim, &no_state, &failed, &rejected] {
        signal("-STOP", pair.process);
    }
    let remove_state = |folder: &Path, pair: &Pair| {
        let status = container_status(namespace, pair.name);
        let id = status["containerID"]
            .as_str()
            .unwrap()
            .trim_start_matches("containerd://");
        fs::rename(folder.join("k8s.io").join(id), node().folder().join(pair.name)).unwrap();
    };
    let seems_to_have_ended = |pair: &Pair| {
        eventually(format!("the status of {} shows its mark", pair.name), || {
            container_status(namespace, pair.name)
                .to_string()
                .contains("leasewarden-ended:")
                .then_some(())
        });
        assert!(is_alive(pair.process), "{}", pair.name);
    };

    // With runc's state, containerd 1.6 would end the process.
    remove_state(Path::new("/run/containerd/runc"), &no_shim);
    let parent = Command::new("ps")
        .args(["-o", "ppid=", &no_shim.process.to_string()])
        .output()
        .unwrap();
    signal(
        "-KILL",
        String::from_utf8_lossy(&parent.stdout).trim().parse().unwrap(),
    );
    seems_to_have_ended(&no_shim);

    let while_it_is_down = || {
        remove_state(
            &node()
                .folder()
                .join("containerd-state/io.containerd.runtime.v2.task"),
            &no_state,
        );
        namespace.kubectl(&["label", "node", Node::NAME, "admits-"]);
        namespace.kubectl(&["delete", "pod", forced.name, "--force"]);
        // Kubernetes does this to the Pods of a deleted Node.
        namespace.kubectl(&[
            "patch",
            "pod",
            failed.name,
            "--subresource=status",
            "-p",
            r#"{"status": {"phase": "Failed"}}"#,
        ]);
        node().restart_containerd().unwrap();
    };
    node().restart_kubelet(while_it_is_down).unwrap();
    seems_to_have_ended(&no_state);
    for pair in [&failed, &rejected] {
        eventually(format!("the kubelet ends {}", pair.name), || {
            (!is_alive(pair.process)).then_some(())
        });
    }

    untouched.is_not_taken_over();
    untouched.crash();
    for pair in [&forced, &no_shim, &no_state] {
        pair.is_not_taken_over();
    }
    // The kubelet does not always report the containers of a Pod that has already failed.
    for pair in [&failed, &rejected] {
        if pair.standby.find("took over").is_some() {
            pair.is_taken_over_after_its_end();
        }
    }
    for pair in [&no_shim, &no_state] {
        signal("-KILL", pair.process);
    }
}
