//! Installing, upgrading and uninstalling the chart.

use leasewarden_harness::{Process, blocking};
use serde_json::json;

use crate::{
    cluster::Cluster,
    support::{helm, output},
};

fn leases_of_the_chart_keep_their_holder_when_it_is_upgraded_or_uninstalled(cluster: &Cluster) {
    let leases = |names: &[&str]| json!({"worker": {"leases": names.iter().map(|name| json!({"name": name})).collect::<Vec<_>>()}});
    cluster
        .release(&["install", "--create-namespace"], "shop", &leases(&["orders"]))
        .unwrap();
    cluster.acquire("shop", "orders");
    let before = cluster.get("shop", "lease/orders");
    assert_eq!(
        before["metadata"]["labels"]["app.kubernetes.io/managed-by"],
        "leasewarden"
    );

    // Upgrade twice, because the second Lease is new in the first upgrade, and exists in the second.
    for _ in 0..2 {
        cluster
            .release(&["upgrade"], "shop", &leases(&["orders", "returns"]))
            .unwrap();
        let after = cluster.get("shop", "lease/orders");
        assert_eq!(
            after["metadata"]["resourceVersion"], before["metadata"]["resourceVersion"],
            "nobody touched it"
        );
        let new = cluster.get("shop", "lease/returns");
        assert_eq!(
            new["metadata"]["labels"]["app.kubernetes.io/managed-by"],
            "leasewarden"
        );
    }
    output(helm(&cluster.0).args(["rollback", "lw", "1", "--namespace", "shop"])).unwrap();
    cluster.uninstall("shop");
    for lease in ["lease/orders", "lease/returns"] {
        cluster.get("shop", lease);
    }
    assert_eq!(
        cluster.get("shop", "lease/orders")["spec"]["holderIdentity"],
        "worker-1"
    );
}

fn the_notes_list_the_next_steps_and_warn_about_risky_values(cluster: &Cluster) {
    let notes = cluster
        .release(&["install", "--create-namespace"], "one", &json!({}))
        .unwrap();
    for line in [
        "kubectl get csleaders --all-namespaces",
        "helm test lw --namespace one --logs",
        "kubectl create rolebinding leasewarden-worker --namespace NAMESPACE",
        "--clusterrole lw-leasewarden-worker.one --serviceaccount NAMESPACE:SERVICE-ACCOUNT",
        "kubectl create rolebinding leasewarden-opt-in --namespace NAMESPACE",
        "--clusterrole lw-leasewarden-opt-in.one --serviceaccount one:lw-leasewarden",
        "metrics.prometheusRule.enabled=true",
    ] {
        assert!(notes.contains(line), "{line} is not in: {notes}");
    }
    assert!(!notes.contains("Note:"), "{notes}");
    let values = json!({
        "replicaCount": 1, "crds": {"keep": false}, "tests": {"enabled": false}, "worker": {"role": {"watch": false}},
        "operator": {"discovery": false}, "metrics": {"enabled": false},
    });
    let notes = cluster.release(&["upgrade"], "one", &values).unwrap();
    for line in [
        "replicaCount=1",
        "crds.keep=false",
        "operator.discovery=false",
        "metrics.enabled=false",
        "worker.role.watch=false",
    ] {
        assert!(notes.contains(line), "{line} is not in: {notes}");
    }
    assert!(!notes.contains("helm test"), "{notes}");
    assert!(notes.contains("spec.paused cannot stop"), "{notes}");
    // Only the Role in `one` lists Leases by name.
    let values = json!({
        "worker": {"leases": [{"name": "orders"}]}, "operator": {"pause": {"namespaces": ["default", "one"]}},
    });
    let notes = cluster.release(&["upgrade"], "one", &values).unwrap();
    let warning =
        "worker.leases with operator.pause.namespaces: in one, spec.paused cannot stop a running leader";
    assert!(notes.contains(warning), "{notes}");
    // If the CRD of the ServiceMonitor is missing, the upgrade fails instead of leaving it out.
    let values = json!({"metrics": {"serviceMonitor": {"enabled": true}}});
    let said = cluster.release(&["upgrade"], "one", &values).unwrap_err();
    assert!(said.contains("ServiceMonitor"), "{said}");
}

fn the_role_of_workers_stays_when_the_chart_is_uninstalled(cluster: &Cluster) {
    let values = json!({"worker": {"serviceAccounts": [{"name": "worker"}]}});
    cluster
        .release(&["install", "--create-namespace"], "role", &values)
        .unwrap();
    cluster.get("role", "rolebinding/lw-leasewarden-worker-clusterrole");
    cluster.uninstall("role");
    cluster.get("role", "clusterrole/lw-leasewarden-worker.role");
    let said = cluster.kubectl(&[
        "get",
        "rolebinding",
        "lw-leasewarden-worker-clusterrole",
        "-n",
        "role",
    ]);
    assert!(said.unwrap_err().contains("NotFound"));
    // The role does not prevent the next installation.
    cluster.release(&["install"], "role", &values).unwrap();
}

/// There is no node, so this reports the failure of the Pod. A short timeout could end Helm before it has created the Pod.
fn a_failed_helm_test_leaves_its_pod_but_no_permissions(cluster: &Cluster) {
    cluster
        .release(&["install", "--create-namespace"], "selftest", &json!({}))
        .unwrap();
    let mut test = helm(&cluster.0);
    test.args(["test", "lw", "--namespace", "selftest", "--timeout=1h"]);
    let mut test = Process::start(&mut test);
    let name = "lw-leasewarden-selftest";
    blocking::eventually("the Pod exists", || {
        cluster.kubectl(&["get", "pod", name, "-n", "selftest"])
    });
    let mut fail = cluster.0.kubectl();
    fail.args(["patch", "pod", name, "-n", "selftest", "--subresource=status"]);
    output(fail.arg(r#"--patch={"status": {"phase": "Failed"}}"#)).unwrap();
    assert_eq!(blocking::run(test.code()), Some(1));
    assert_eq!(cluster.get("selftest", &format!("pod/{name}"))["kind"], "Pod");
    for kind in ["serviceaccount", "role", "rolebinding"] {
        let said = cluster
            .kubectl(&["get", kind, name, "-n", "selftest"])
            .unwrap_err();
        assert!(said.contains("NotFound"), "{said}");
    }
}

mod long {
    use super::*;

    #[test]
    fn a_release_can_be_installed_upgraded_tested_and_uninstalled() {
        Cluster::runs(&[
            leases_of_the_chart_keep_their_holder_when_it_is_upgraded_or_uninstalled,
            the_notes_list_the_next_steps_and_warn_about_risky_values,
            the_role_of_workers_stays_when_the_chart_is_uninstalled,
            a_failed_helm_test_leaves_its_pod_but_no_permissions,
        ]);
    }
}
