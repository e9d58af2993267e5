//! Objects of the chart that others also write, such as `kubectl scale`, autoscalers, and workers that hold Leases.

use serde_json::{Value, json};

use crate::{
    cluster::Cluster,
    support::{read, shell, values_file},
};

const DEPLOYMENT: &str = "deployment/lw-leasewarden";

#[test]
fn others_may_write_objects_of_the_chart() {
    Cluster::runs(&[
        after_kubectl_scale_an_upgrade_reports_the_conflict_and_both_solutions_work,
        leases_can_be_created_without_helm_and_again_while_they_are_held,
    ]);
}

fn after_kubectl_scale_an_upgrade_reports_the_conflict_and_both_solutions_work(cluster: &Cluster) {
    cluster
        .release(&["install", "--create-namespace"], "one", &json!({}))
        .unwrap();
    let scale = |replicas: u32| {
        let replicas = format!("--replicas={replicas}");
        cluster
            .kubectl(&["scale", DEPLOYMENT, "-n", "one", &replicas])
            .unwrap();
    };
    let replicas = || cluster.get("one", DEPLOYMENT)["spec"]["replicas"].clone();
    scale(5);
    let said = cluster.release(&["upgrade"], "one", &json!({})).unwrap_err();
    // docs/troubleshooting.md quotes this.
    assert!(said.contains("conflict with \"kubectl\""), "{said}");
    assert!(said.contains(".spec.replicas"), "{said}");
    assert_eq!(replicas(), 5);

    let nobodys = json!({"replicaCount": null});
    cluster.release(&["upgrade"], "one", &nobodys).unwrap();
    assert_eq!(replicas(), 5, "it is left alone");
    scale(4);
    cluster.release(&["upgrade"], "one", &nobodys).unwrap();
    assert_eq!(replicas(), 4, "and again");

    cluster
        .release(
            &["upgrade", "--force-conflicts"],
            "one",
            &json!({"replicaCount": 2}),
        )
        .unwrap();
    assert_eq!(replicas(), 2, "the chart decides");
}

/// The command of docs/platforms.md for Argo CD, which ignores Leases.
fn leases_can_be_created_without_helm_and_again_while_they_are_held(cluster: &Cluster) {
    let page = read("docs/platforms.md");
    let script = page
        .split("```sh\n")
        .find(|block| block.contains("templates/leases.yaml"))
        .and_then(|block| block.split("```").next())
        .unwrap();
    let values = values_file(&json!({"worker": {"leases": [{"name": "orders", "namespace": "shop"}]}}));
    cluster.kubectl(&["create", "namespace", "shop"]).unwrap();
    let script = script
        .replace("values.yaml", values.path().to_str().unwrap())
        .replace("oci://ghcr.io/leasewarden/charts/", "charts/");
    let create = || shell(&cluster.0, "helm", cluster.0.kubeconfig_path(), &script).unwrap();
    create();
    cluster.acquire("shop", "orders");
    create();
    let lease = cluster.get("shop", "lease/orders");
    assert_eq!(lease["spec"]["holderIdentity"], "worker-1");
    assert_eq!(
        lease["metadata"]["labels"]["app.kubernetes.io/managed-by"],
        "leasewarden"
    );
    assert_eq!(
        lease["metadata"]["annotations"]["leasewarden.dev/stream"],
        "orders"
    );
    assert_ne!(lease["metadata"]["uid"], Value::Null);
}
