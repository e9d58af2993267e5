//! Leases whose labels somebody else has set, as in the chart of an application.

use kube::{ResourceExt, api::ListParams};
use leasewarden::crd::{CRASH_TAKEOVER, Pause};

use super::*;

const MANAGED_BY: &str = "app.kubernetes.io/managed-by";
const COMPONENT: &str = "app.kubernetes.io/component";

impl Stage {
    /// Applies an empty Lease as Helm 4 does. That fails if somebody has overwritten one of the labels.
    async fn helm_applies(&self, name: &str, labels: &Value) {
        let lease = json!({
            "apiVersion": "coordination.k8s.io/v1", "kind": "Lease", "metadata": {"name": name, "labels": labels}, "spec": {},
        });
        let (params, lease) = (PatchParams::apply("helm"), Patch::Apply(lease));
        self.leases().patch(name, &params, &lease).await.unwrap();
    }
}

#[tokio::test]
async fn a_chart_with_a_lease_can_be_upgraded_and_its_leader_is_shown() {
    let stage = Stage::new("chart-labels").await;
    // Another tool's election has the label of our notes by coincidence.
    let metadata = json!({"name": "database", "labels": {COMPONENT: "replica"}});
    let election = json!({"holderIdentity": "go", "leaseDurationSeconds": 3600, "leaseTransitions": 1});
    stage
        .write_lease(json!({"metadata": metadata, "spec": election}))
        .await;

    let a = stage.instance("a");
    for (stream, labels) in [
        ("declared", json!({MANAGED_BY: "Helm", COMPONENT: "worker"})),
        ("orders", json!({MANAGED_BY: "Helm"})),
        ("replicas", json!({MANAGED_BY: "Helm", COMPONENT: "replica"})),
    ] {
        stage.helm_applies(stream, &labels).await;
        a.acquire(stream, HOUR).await;
        stage.helm_applies(stream, &labels).await;
        assert!(a.still_leads(stream, HOUR).await);
        // No watch reports this Lease, so the operator does not discover it.
        if stream == "declared" {
            stage.write_object(stream, spec(stream)).await;
        }
        let status = stage.holder_is(stream, Some("a")).await;
        assert_eq!(condition(&status, READY), is("True", "UpToDate"));

        let standby = Process::start(
            &mut stage
                .ns
                .command(&["run", stream, "--ttl=1h", "--", "sleep", "600"]),
        );
        standby.logs("standing by").await;
        a.release(stream).await;
        standby.logs("this process leads").await;
        stage.helm_applies(stream, &labels).await;
    }
    let objects = stage.objects().list(&ListParams::default()).await.unwrap();
    let objects: Vec<_> = objects.iter().map(ResourceExt::name_any).collect();
    assert_eq!(objects, ["declared", "orders", "replicas"]);

    let list = async |line: &[&str]| output(&mut stage.ns.command(line)).await.success();
    assert!(list(&["status", "--output=name"]).await.contains("orders"));
    let all = list(&["status", "--output=name", "--all-leases"]).await;
    assert_eq!(all.lines().count(), 4, "{all}");
}

#[tokio::test]
async fn the_operator_promises_no_pause_or_crash_takeover_for_a_lease_that_it_does_not_watch() {
    let mut stage = Stage::empty("chart-component").await;
    stage.helm_applies("orders", &json!({COMPONENT: "worker"})).await;
    let term = json!({"id": "w", "holder": "a", "transitions": 0, "container": "0a1b"}).to_string();
    let metadata = json!({"annotations": {"leasewarden.dev/term": term}});
    let held = json!({"metadata": metadata, "spec": {"holderIdentity": "a", "leaseDurationSeconds": 3600}});
    stage.patch_lease("orders", held).await;
    stage.helm_applies("free", &json!({COMPONENT: "worker"})).await;
    let mut paused = spec("free");
    paused.paused = Some(Pause::new("migration"));
    stage.write_object("free", paused).await;
    stage.write_object("orders", spec("orders")).await;
    let namespace = stage.ns.name().to_owned();
    stage.start(&[
        "--pause-namespace",
        &namespace,
        "--crash-takeover-namespace",
        &namespace,
    ]);

    for (name, kind) in [("free", READY), ("orders", CRASH_TAKEOVER)] {
        let status = stage.says(name, kind, "RequestRefused").await;
        let message = &status.condition(kind).unwrap().message;
        assert!(message.contains("Remove its label"), "{message}");
    }
    stage.operator().says("spec.paused is not followed").await;
    let doctor = output(&mut stage.ns.command(&["doctor", "orders"])).await;
    assert!(doctor.stdout.contains("has its own label"), "{doctor}");
    assert_eq!(stage.ns.lease("free").await["spec"], json!({}));

    stage.helm_applies("free", &json!({})).await;
    stage
        .holder_is("free", Some("paused: migration (spec.paused)"))
        .await;
}
