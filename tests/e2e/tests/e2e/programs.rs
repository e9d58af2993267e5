//! `leasewarden run` and `leasewarden serve` in Pods, with the permissions of `docs/permissions.yaml`.

use std::{
    io::{BufRead as _, BufReader, Write as _},
    net::TcpStream,
    path::Path,
};

use leasewarden_e2e::eventually;
use serde_json::json;

use crate::support::{Namespace, living, node, pod_of, restricted};

pub(crate) const PROGRAM: &str = "/usr/local/bin/leasewarden";

/// Runs `leasewarden` with these arguments in Pods that may use Leases and label themselves.
pub(crate) fn pods(namespace: &Namespace, replicas: u32, args: &[&str]) {
    let permissions = Path::new(env!("CARGO_MANIFEST_DIR")).join("../../docs/permissions.yaml");
    namespace.kubectl(&["apply", "--filename", &permissions.to_string_lossy()]);
    namespace.kubectl(&["create", "role", "label", "--verb=patch", "--resource=pods"]);
    for role in ["leasewarden-worker", "label"] {
        let account = format!("--serviceaccount={}:default", namespace.0);
        namespace.kubectl(&["create", "rolebinding", role, "--role", role, &account]);
    }
    let container = json!({
        "name": "program", "image": concat!("ghcr.io/leasewarden/leasewarden:", env!("CARGO_PKG_VERSION")),
        "imagePullPolicy": "Never", "args": args,
        "env": [{"name": "POD_NAME", "valueFrom": {"fieldRef": {"fieldPath": "metadata.name"}}}],
        "securityContext": restricted(),
    });
    let labels = json!({"app": "program"});
    node()
        .apply(&json!({
            "apiVersion": "apps/v1", "kind": "Deployment", "metadata": {"name": "program", "namespace": namespace.0},
            "spec": {
                "replicas": replicas, "selector": {"matchLabels": labels},
                "template": {"metadata": {"labels": labels}, "spec": {"containers": [container]}},
            },
        }))
        .unwrap();
}

/// Waits until a Pod other than this one holds the lock.
fn leader_but(namespace: &Namespace, other: &str) -> String {
    eventually(format!("a leader other than {other:?}"), || {
        let pod = pod_of(namespace.lease("orders")["spec"]["holderIdentity"].as_str()?);
        (!pod.is_empty() && pod != other).then_some(pod)
    })
}

#[test]
fn a_program_runs_in_one_pod_and_the_next_one_takes_over_at_once() {
    let namespace = Namespace::new("any-program");
    // With this TTL, the test fails if the first Pod does not release the lock.
    let run = ["run", "orders", "--ttl=1h", "--", PROGRAM];
    pods(
        &namespace,
        2,
        &[&run[..], &["status", "orders", "--watch", "-o=wide"]].concat(),
    );
    let runs = |pod: &str| {
        eventually(format!("the program runs in {pod}"), || {
            let log = node().kubectl(&["logs", "-n", &namespace.0, pod]).ok()?;
            log.lines()
                .any(|line| line.starts_with("orders ") && line.contains(pod))
                .then_some(())
        });
    };
    let first = leader_but(&namespace, "");
    runs(&first);
    namespace.kubectl(&["delete", "pod", &first, "--wait=false"]);
    runs(&leader_but(&namespace, &first));
}

#[test]
fn a_program_leads_over_http_and_its_pod_is_labelled() {
    let namespace = Namespace::new("over-http");
    // The bearer token is the name of the namespace, because Kubernetes puts a file with it into each Pod.
    let token_file = "--token-file=/var/run/secrets/kubernetes.io/serviceaccount/namespace";
    pods(
        &namespace,
        1,
        &["serve", "--listen=:7070", token_file, "--label-leader"],
    );
    let (pod, address) = eventually("the Pod runs", || {
        let running = namespace.json(&["get", "pods", "--field-selector=status.phase=Running"]);
        let address = running["items"][0]["status"]["podIP"].as_str()?.to_owned();
        Some((living(&running).pop()?, address))
    });
    let labelled = || {
        living(&namespace.json(&["get", "pods", "-l", "leasewarden.dev/leads.orders=true"])) == [pod.clone()]
    };

    let caller = eventually("the server leads for its caller", || {
        let mut caller = TcpStream::connect((address.as_str(), 7070)).ok()?;
        let request = "POST /v1/streams/orders/lead HTTP/1.1\r\nHost: test\r\nAuthorization: Bearer over-http\r\nContent-Length: 0\r\n\r\n";
        caller.write_all(request.as_bytes()).ok()?;
        let mut lines = BufReader::new(caller.try_clone().unwrap())
            .lines()
            .map_while(Result::ok);
        lines
            .any(|line| line.contains("\"event\":\"leading\""))
            .then_some(caller)
    });
    assert_eq!(leader_but(&namespace, ""), pod);
    eventually("the Pod is labelled", || labelled().then_some(()));
    drop(caller);
    eventually("the lock is free", || {
        let holder = &namespace.lease("orders")["spec"]["holderIdentity"];
        (holder.as_str().unwrap_or_default().is_empty() && !labelled()).then_some(())
    });
}
