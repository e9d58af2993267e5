//! Installing, upgrading and uninstalling the chart.

use std::{
    path::{Path, PathBuf},
    process::Command,
};

use serde_json::{Value, json};

use crate::{
    cluster::{CRD, Cluster},
    support::{chart, eventually, helm, output, values_file},
};

#[tokio::test]
async fn leases_of_the_chart_keep_their_holder_when_it_is_upgraded_or_uninstalled() {
    let cluster = Cluster::empty().await;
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

/// A copy of the chart, with a CRD whose spec has no statusPolicy.
fn older_chart(folder: &Path) -> PathBuf {
    let older = folder.join("leasewarden");
    let copied = Command::new("cp")
        .arg("-r")
        .arg(chart())
        .arg(&older)
        .status()
        .unwrap();
    assert!(copied.success());
    let file = older.join("files/crd.yaml");
    let mut crd: Value = serde_saphyr::from_str(&std::fs::read_to_string(&file).unwrap()).unwrap();
    let spec = crd
        .pointer_mut("/spec/versions/0/schema/openAPIV3Schema/properties/spec/properties")
        .unwrap();
    assert!(spec.as_object_mut().unwrap().remove("statusPolicy").is_some());
    std::fs::write(file, crd.to_string()).unwrap();
    older
}

fn has_policy(cluster: &Cluster) -> bool {
    let crd = cluster.get("default", &format!("crd/{CRD}"));
    crd.pointer("/spec/versions/0/schema/openAPIV3Schema/properties/spec/properties/statusPolicy")
        .is_some()
}

#[tokio::test]
async fn an_upgrade_updates_the_crd_and_a_rollback_restores_it() {
    let cluster = Cluster::empty().await;
    let folder = tempfile::tempdir().unwrap();
    let older = older_chart(folder.path());
    cluster
        .release_of(&older, &["install", "--create-namespace"], "one", &json!({}))
        .unwrap();
    assert!(!has_policy(&cluster));
    cluster.release(&["upgrade"], "one", &json!({})).unwrap();
    assert!(has_policy(&cluster));
    output(helm(&cluster.0).args(["rollback", "lw", "1", "--namespace", "one"])).unwrap();
    assert!(!has_policy(&cluster));
}

#[tokio::test]
async fn a_kept_crd_keeps_its_objects_and_another_release_can_take_it_over() {
    let cluster = Cluster::empty().await;
    let folder = tempfile::tempdir().unwrap();
    let older = older_chart(folder.path());
    cluster
        .release_of(&older, &["install", "--create-namespace"], "one", &json!({}))
        .unwrap();
    cluster
        .kubectl(&[
            "wait",
            "--for=condition=Established",
            "--timeout=60s",
            &format!("crd/{CRD}"),
        ])
        .unwrap();
    let object = values_file(&json!({
        "apiVersion": "leasewarden.dev/v1beta1", "kind": "ChangeStreamLeader",
        "metadata": {"name": "orders", "namespace": "one"}, "spec": {"streamName": "orders"},
    }));
    cluster
        .kubectl(&["apply", "-f", object.path().to_str().unwrap()])
        .unwrap();

    let said = cluster.uninstall("one");
    assert!(said.contains(CRD), "helm says what it keeps: {said}");
    assert_eq!(
        cluster.get("one", "changestreamleader/orders")["spec"]["streamName"],
        "orders"
    );

    let said = cluster
        .release(&["install", "--create-namespace"], "two", &json!({}))
        .unwrap_err();
    assert!(
        said.contains(CRD) && said.contains("meta.helm.sh/release-namespace"),
        "{said}"
    );
    assert!(!has_policy(&cluster), "still the older schema");

    cluster
        .release(
            &["install", "--create-namespace", "--take-ownership"],
            "two",
            &json!({}),
        )
        .unwrap();
    let crd = cluster.get("two", &format!("crd/{CRD}"));
    assert_eq!(
        crd["metadata"]["annotations"]["meta.helm.sh/release-namespace"],
        "two"
    );
    assert!(has_policy(&cluster), "the new schema is there");
    assert_eq!(
        cluster.get("one", "changestreamleader/orders")["spec"]["streamName"],
        "orders"
    );
}

#[tokio::test]
async fn a_kept_crd_stays_when_crds_are_switched_off() {
    let cluster = Cluster::empty().await;
    cluster
        .release(&["install", "--create-namespace"], "one", &json!({}))
        .unwrap();
    cluster
        .release(&["upgrade"], "one", &json!({"crds": {"enabled": false}}))
        .unwrap();
    let crd = cluster.get("one", &format!("crd/{CRD}"));
    assert_eq!(crd["metadata"]["deletionTimestamp"], Value::Null);
}

#[tokio::test]
async fn a_crd_that_is_not_kept_is_deleted_with_the_release() {
    let cluster = Cluster::empty().await;
    cluster
        .release(
            &["install", "--create-namespace"],
            "one",
            &json!({"crds": {"keep": false}}),
        )
        .unwrap();
    cluster.kubectl(&["get", "crd", CRD]).unwrap();
    cluster.uninstall("one");
    let gone = || {
        let said = cluster.kubectl(&["get", "crd", CRD]);
        async move {
            match said {
                Err(said) if said.contains("NotFound") => Ok(()),
                other => Err(format!("{other:?}")),
            }
        }
    };
    eventually(gone).await;
}

#[tokio::test]
async fn the_notes_list_the_next_steps_and_warn_about_risky_values() {
    let cluster = Cluster::empty().await;
    let notes = cluster
        .release(&["install", "--create-namespace"], "one", &json!({}))
        .unwrap();
    for line in [
        "kubectl get csleaders --all-namespaces",
        "helm test lw --namespace one --logs",
        "kubectl create rolebinding leasewarden-worker --namespace NAMESPACE",
        "--clusterrole lw-leasewarden-worker.one --serviceaccount NAMESPACE:SERVICE-ACCOUNT",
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
    // If the CRD of the ServiceMonitor is missing, the upgrade fails instead of leaving it out.
    let values = json!({"metrics": {"serviceMonitor": {"enabled": true}}});
    let said = cluster.release(&["upgrade"], "one", &values).unwrap_err();
    assert!(said.contains("ServiceMonitor"), "{said}");
}

#[tokio::test]
async fn the_role_of_workers_stays_when_the_chart_is_uninstalled() {
    let cluster = Cluster::empty().await;
    let values = json!({"worker": {"serviceAccounts": [{"name": "worker"}]}});
    cluster
        .release(&["install", "--create-namespace"], "one", &values)
        .unwrap();
    cluster.get("one", "rolebinding/lw-leasewarden-worker");
    cluster.uninstall("one");
    cluster.get("one", "clusterrole/lw-leasewarden-worker.one");
    let said = cluster.kubectl(&["get", "rolebinding", "lw-leasewarden-worker", "-n", "one"]);
    assert!(said.unwrap_err().contains("NotFound"));
    // The role does not prevent the next installation.
    cluster.release(&["install"], "one", &values).unwrap();
}

/// There is no node for the Pod, so the test times out.
#[tokio::test]
async fn a_failed_helm_test_leaves_its_pod_but_no_permissions() {
    let cluster = Cluster::empty().await;
    cluster
        .release(&["install", "--create-namespace"], "one", &json!({}))
        .unwrap();
    let mut test = helm(&cluster.0);
    test.args(["test", "lw", "--namespace", "one", "--timeout=2s"]);
    output(&mut test).unwrap_err();
    let name = "lw-leasewarden-selftest";
    assert_eq!(cluster.get("one", &format!("pod/{name}"))["kind"], "Pod");
    for kind in ["serviceaccount", "role", "rolebinding"] {
        let said = cluster.kubectl(&["get", kind, name, "-n", "one"]).unwrap_err();
        assert!(said.contains("NotFound"), "{said}");
    }
}
