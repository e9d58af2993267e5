//! The CRD in the life of a release.

use std::path::{Path, PathBuf};

use leasewarden_harness::{blocking::eventually, command};
use serde_json::{Value, json};

use crate::{
    cluster::{CRD, Cluster},
    support::{chart, helm, output, values_file},
};

#[test]
fn the_crd_follows_the_values_of_its_release() {
    Cluster::runs(&[
        an_upgrade_updates_the_crd_and_a_rollback_restores_it,
        a_kept_crd_keeps_its_objects_and_another_release_can_take_it_over,
        a_kept_crd_stays_when_crds_are_switched_off,
        a_crd_that_is_not_kept_is_deleted_with_the_release,
    ]);
}

/// A copy of the chart, with a CRD whose spec has no statusPolicy.
fn older_chart(folder: &Path) -> PathBuf {
    let older = folder.join("leasewarden");
    output(command("cp").arg("-r").arg(chart()).arg(&older)).unwrap();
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

fn an_upgrade_updates_the_crd_and_a_rollback_restores_it(cluster: &Cluster) {
    let folder = tempfile::tempdir().unwrap();
    let older = older_chart(folder.path());
    cluster
        .release_of(&older, &["install", "--create-namespace"], "rollback", &json!({}))
        .unwrap();
    assert!(!has_policy(cluster));
    cluster.release(&["upgrade"], "rollback", &json!({})).unwrap();
    assert!(has_policy(cluster));
    output(helm(&cluster.0).args(["rollback", "lw", "1", "--namespace", "rollback"])).unwrap();
    assert!(!has_policy(cluster));
}

fn a_kept_crd_keeps_its_objects_and_another_release_can_take_it_over(cluster: &Cluster) {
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
    assert!(!has_policy(cluster), "still the older schema");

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
    assert!(has_policy(cluster), "the new schema is there");
    assert_eq!(
        cluster.get("one", "changestreamleader/orders")["spec"]["streamName"],
        "orders"
    );
}

fn a_kept_crd_stays_when_crds_are_switched_off(cluster: &Cluster) {
    cluster
        .release(&["install", "--create-namespace"], "kept", &json!({}))
        .unwrap();
    cluster
        .release(&["upgrade"], "kept", &json!({"crds": {"enabled": false}}))
        .unwrap();
    let crd = cluster.get("kept", &format!("crd/{CRD}"));
    assert_eq!(crd["metadata"]["deletionTimestamp"], Value::Null);
}

fn a_crd_that_is_not_kept_is_deleted_with_the_release(cluster: &Cluster) {
    cluster
        .release(
            &["install", "--create-namespace"],
            "deleted",
            &json!({"crds": {"keep": false}}),
        )
        .unwrap();
    cluster.kubectl(&["get", "crd", CRD]).unwrap();
    cluster.uninstall("deleted");
    eventually("the CRD is gone", || {
        match cluster.kubectl(&["get", "crd", CRD]) {
            Err(said) if said.contains("NotFound") => Ok(()),
            other => Err(other),
        }
    });
}
