//! Workers in Pods, with only the chart's Role, in other namespaces than the operator. `kubectl get csleaders` must show their leaders.

use leasewarden_e2e::eventually;
use serde_json::Value;

use crate::holders::signal;
use crate::support::{Namespace, Recording, Release, accounts, keep, living, node, pod_of, workers};

/// Waits for the next renewal of the stream's leader, and returns the Lease.
fn renewed(namespace: &Namespace, stream: &str) -> Value {
    let before = namespace.lease(stream)["spec"]["renewTime"].clone();
    eventually(format!("the leader of {stream} renews"), || {
        let lease = namespace.lease(stream);
        (lease["spec"]["renewTime"].as_str()? > before.as_str()?).then_some(lease)
    })
}

/// Waits until the latest entry of the history is a leadership of this holder, and returns how it ended.
fn ended(namespace: &Namespace, stream: &str, holder: &str) -> Value {
    eventually(format!("{holder} is in the history"), || {
        let past = &namespace.status(stream)["history"][0];
        (past["holderIdentity"] == holder).then(|| past["ended"].clone())
    })
}

#[test]
fn workers_lead_with_the_charts_role_and_replace_each_other() {
    let home = Namespace::new("leasewarden-system");
    let shop = Namespace::new("shop");
    let billing = Namespace::new("billing");
    let release = Release::install("lw", &home, &[&accounts(&[&shop, &billing])]);
    let said = node()
        .helm(&["test", "lw", "-n", &home.0, "--logs", "--timeout=120s"])
        .unwrap();
    assert!(
        said.contains("acquired Lease") && said.contains("released it"),
        "{said}"
    );
    let watched = Recording::start("csleaders", &["get", "csleaders", "--all-namespaces", "--watch"]);
    workers(&shop, "worker", 3);
    workers(&billing, "worker", 1);
    let first = shop.leader_but("orders", &[]);
    // The same stream name in another namespace is another stream.
    let elsewhere = billing.leader_but("orders", &[]);

    // Delete the leader's Pod. It has time to release its lock.
    shop.kubectl(&["delete", "pod", &pod_of(&first), "--wait=false"]);
    let second = shop.leader_but("orders", &[&first]);
    assert_eq!(ended(&shop, "orders", &first), "Released");

    // Kill the leader. Its container starts again, and releases the lock.
    let token = shop.status("orders")["fencingToken"].as_i64().unwrap();
    let process = node().wait_for_process(&shop.0, &pod_of(&second));
    signal("-KILL", process);
    let after = eventually("a later term", || {
        let status = shop.status("orders");
        (status["fencingToken"].as_i64()? > token).then_some(status)
    });
    assert_eq!(
        after["history"][0]["holderIdentity"],
        second.as_str(),
        "{after:#}"
    );
    assert_eq!(after["history"][0]["ended"], "Released", "{after:#}");
    assert_eq!(after["history"][0]["crashReason"], "Restarted", "{after:#}");
    assert_eq!(after["conditions"][1]["status"], "True", "{after:#}");

    // Kill containerd and start it again. The leaders keep running, and Pods can still be replaced.
    let before = renewed(&shop, "orders");
    node().restart_containerd().unwrap();
    let now = renewed(&shop, "orders");
    for same in ["holderIdentity", "acquireTime", "leaseTransitions"] {
        assert_eq!(now["spec"][same], before["spec"][same], "{now:#}");
    }
    let third = now["spec"]["holderIdentity"].as_str().unwrap();
    shop.kubectl(&["delete", "pod", &pod_of(third), "--wait=false"]);
    let fourth = shop.leader_but("orders", &[third]);
    assert_eq!(ended(&shop, "orders", third), "Released");
    eventually("three workers run", || {
        let pods = shop.json(&["get", "pods", "--field-selector=status.phase=Running"]);
        (living(&pods).len() == 3).then_some(())
    });

    assert_eq!(
        billing.status("orders")["holderIdentity"],
        elsewhere.as_str(),
        "nobody has touched the other namespace"
    );
    let rows = eventually("the watch has told of all leaders", || {
        let rows = watched.text();
        let told = |holder: &str| rows.contains(holder);
        [&first, &second, third, &fourth, &elsewhere]
            .into_iter()
            .all(told)
            .then_some(rows)
    });
    keep("get-csleaders-watch.txt", &rows);
    keep(
        "get-csleaders-wide.txt",
        &node().kubectl(&["get", "csleaders", "-A", "-o", "wide"]).unwrap(),
    );
    keep(
        "describe-csleaders.txt",
        &shop.kubectl(&["describe", "csleaders", "orders"]),
    );
    drop(watched);
    drop(release);
}

#[test]
fn without_the_role_a_worker_names_the_missing_permission() {
    let namespace = Namespace::new("no-role");
    workers(&namespace, "stranger", 1);
    let says = eventually("the worker says so", || {
        let logs = node()
            .kubectl(&["logs", "-n", "no-role", "deployment/worker"])
            .ok()?;
        logs.contains("missing permission").then_some(logs)
    });
    assert!(says.contains("leases"), "{says}");
    assert!(namespace.lease("orders").is_null());
}
