//! Tests the statements of `docs/platforms.md`: the operator writes nothing that Argo CD, Flux or server-side apply would undo.

use leasewarden_controlplane::ControlPlane;
use leasewarden_harness::{Namespace, Process, eventually};
use mlua::{Lua, LuaSerdeExt};
use serde_json::{Value, json};

use crate::support::{helm, output, read, values_file};

struct Stage {
    control_plane: &'static ControlPlane,
    namespace: Namespace,
    _operator: Process,
}

impl Stage {
    async fn new() -> Self {
        let control_plane = ControlPlane::shared().await;
        let crd = crate::support::root().join("crds/changestreamleaders.leasewarden.dev.yaml");
        output(
            control_plane
                .kubectl()
                .args(["apply", "--server-side", "--force-conflicts", "-f"])
                .arg(crd),
        )
        .unwrap();
        let wait = [
            "wait",
            "--for=condition=Established",
            "--timeout=60s",
            "crd/changestreamleaders.leasewarden.dev",
        ];
        output(control_plane.kubectl().args(wait)).unwrap();
        let namespace = Namespace::new("chart-gitops").await;
        let mut operator = namespace.command(&["operator"]);
        operator
            // Tests run at the same time, so they must not share a port. A single replica needs no election.
            .env("LEASEWARDEN_METRICS_BIND_ADDRESS", "")
            .env("LEASEWARDEN_HEALTH_PROBE_BIND_ADDRESS", "127.0.0.1:0")
            .env("LEASEWARDEN_LEADER_ELECTION", "false");
        Self {
            control_plane,
            namespace,
            _operator: Process::start(&mut operator),
        }
    }

    fn kubectl(&self, verb: &[&str], object: &Value) -> Result<String, String> {
        let file = values_file(object);
        let mut kubectl = self.control_plane.kubectl();
        kubectl
            .args(verb)
            .args(["--server-side", "--field-manager=a-pipeline", "-f"])
            .arg(file.path());
        output(&mut kubectl)
    }

    fn get(&self, name: &str) -> Result<Value, String> {
        let mut get = self.control_plane.kubectl();
        get.args([
            "get",
            "changestreamleader",
            name,
            "-n",
            self.namespace.name(),
            "-o",
            "json",
            "--show-managed-fields",
        ]);
        output(&mut get).map(|said| serde_json::from_str(&said).unwrap())
    }

    async fn led_by(&self, name: &str, holder: &str) -> Value {
        eventually((name, "shows", holder), async || match self.get(name) {
            Ok(object) if object["status"]["holderIdentity"] == holder => Ok(object),
            other => Err(other),
        })
        .await
    }

    fn lease(&self, name: &str, holder: &str) -> Value {
        json!({
            "apiVersion": "coordination.k8s.io/v1", "kind": "Lease",
            "metadata": {
                "name": name, "namespace": self.namespace.name(),
                "labels": {
                    "app.kubernetes.io/managed-by": "leasewarden", "app.kubernetes.io/component": "stream-lock",
                    // Argo CD and Flux mark their objects like this.
                    "app.kubernetes.io/instance": "my-app", "kustomize.toolkit.fluxcd.io/name": "my-app",
                },
                "annotations": {"leasewarden.dev/stream": name, "argocd.argoproj.io/tracking-id": "my-app:x"},
            },
            "spec": {"holderIdentity": holder, "leaseDurationSeconds": 3600},
        })
    }
}

#[tokio::test]
async fn the_operator_changes_only_the_status_of_applied_objects() {
    let stage = Stage::new().await;
    let object = json!({
        "apiVersion": "leasewarden.dev/v1beta1", "kind": "ChangeStreamLeader",
        "metadata": {"name": "mine", "namespace": stage.namespace.name(), "labels": {"team": "a"}},
        "spec": {"streamName": "orders"},
    });
    stage.kubectl(&["apply"], &object).unwrap();
    stage
        .kubectl(&["apply"], &stage.lease("orders", "worker-1"))
        .unwrap();
    let shown = stage.led_by("mine", "worker-1").await;

    // `kubectl diff` fails if there is a difference, and `kubectl apply` fails if somebody else owns a field.
    assert_eq!(stage.kubectl(&["diff"], &object).unwrap(), "");
    stage.kubectl(&["apply"], &object).unwrap();
    assert_eq!(shown["metadata"]["labels"], json!({"team": "a"}));
    assert_eq!(shown["metadata"]["finalizers"], Value::Null);
    for fields in shown["metadata"]["managedFields"].as_array().unwrap() {
        let own = fields["manager"] == "a-pipeline";
        let owned: Vec<_> = fields["fieldsV1"].as_object().unwrap().keys().collect();
        assert!(
            own || (owned == ["f:status"] && fields["subresource"] == "status"),
            "{fields}"
        );
    }
}

#[tokio::test]
async fn gitops_tools_do_not_prune_objects_of_the_operator() {
    let stage = Stage::new().await;
    stage
        .kubectl(&["apply"], &stage.lease("orders", "worker-1"))
        .unwrap();
    let created = stage.led_by("orders", "worker-1").await;
    let own = json!({"app.kubernetes.io/managed-by": "leasewarden", "leasewarden.dev/discovered": "true"});
    assert_eq!(created["metadata"]["labels"], own, "nothing of the Lease's");
    assert_eq!(created["metadata"]["annotations"], Value::Null);
    assert_eq!(created["metadata"]["ownerReferences"][0]["kind"], "Lease");
}

/// Runs the script of the page.
fn health(object: &Value) -> Value {
    let page: String = read("docs/platforms.md");
    let (_, rest) = page.split_once("ChangeStreamLeader: |\n").unwrap();
    let (script, _) = rest.split_once("```").unwrap();
    let lua = Lua::new();
    // Like Argo CD, leave out fields that are null.
    let options = mlua::serde::SerializeOptions::new()
        .serialize_none_to_null(false)
        .serialize_unit_to_null(false);
    lua.globals()
        .set("obj", lua.to_value_with(object, options).unwrap())
        .unwrap();
    lua.from_value(lua.load(script).eval().unwrap()).unwrap()
}

#[test]
fn argo_cds_health_check_follows_the_condition_ready() {
    let object = |ready: &str, holder: &Value| {
        json!({
            "metadata": {"generation": 2},
            "status": {"observedGeneration": 2, "holderIdentity": holder, "conditions": [
                {"type": "Held", "status": "True", "reason": "LeaseHeld", "message": "m"},
                {"type": "Ready", "status": ready, "reason": "Why", "message": "it is so"},
            ]},
        })
    };
    let healthy = |message: &str| json!({"status": "Healthy", "message": message});
    assert_eq!(
        health(&object("True", &"worker-1".into())),
        healthy("Led by worker-1")
    );
    assert_eq!(health(&object("True", &Value::Null)), healthy("Nobody leads"));
    assert_eq!(
        health(&object("False", &Value::Null)),
        json!({"status": "Degraded", "message": "Why: it is so"})
    );
    assert_eq!(
        health(&object("Unknown", &Value::Null)),
        json!({"status": "Unknown", "message": "Why: it is so"})
    );
    let waiting = json!({"status": "Progressing", "message": "Waiting for the operator"});
    assert_eq!(health(&json!({"metadata": {"generation": 1}})), waiting);
    let mut older = object("True", &Value::Null);
    older["status"]["observedGeneration"] = 1.into();
    assert_eq!(health(&older), waiting);
}

#[test]
fn argo_cds_health_check_follows_the_state() {
    let object = |state: &str, ready: &str| {
        let working = if state == "Leading" { "True" } else { "False" };
        json!({
            "metadata": {"generation": 2},
            "status": {"observedGeneration": 2, "conditions": [
                {"type": "Working", "status": working, "reason": state, "message": "100% \"so\""},
                {"type": "Ready", "status": ready, "reason": "Why", "message": "it is so"},
            ]},
        })
    };
    for (state, status) in [
        ("Leading", "Healthy"),
        ("Idle", "Healthy"),
        ("Failing", "Degraded"),
        ("Paused", "Suspended"),
        ("Overdue", "Progressing"),
        ("NoLeader", "Progressing"),
        ("OfALaterVersion", "Progressing"),
    ] {
        assert_eq!(
            health(&object(state, "True")),
            json!({"status": status, "message": format!("{state}: 100% \"so\"")})
        );
        assert_eq!(
            health(&object(state, "False")),
            json!({"status": "Degraded", "message": "Why: it is so"})
        );
    }
}

#[test]
fn argo_cds_sync_waves_go_on_once_a_declared_pause_is_in_effect() {
    for (state, ready, reason, status) in [
        ("NoLeader", "False", "Pausing", "Progressing"),
        ("Leading", "False", "LeaderDoesNotStop", "Degraded"),
        ("Paused", "True", "UpToDate", "Healthy"),
    ] {
        let object = json!({
            "metadata": {"generation": 2},
            "spec": {"paused": {"reason": "migration"}},
            "status": {"observedGeneration": 2, "conditions": [
                {"type": "Ready", "status": ready, "reason": reason, "message": "m"},
                {"type": "Working", "status": "False", "reason": state, "message": "m"},
            ]},
        });
        assert_eq!(health(&object)["status"], status, "{object}");
    }
}

mod long {
    use super::*;

    #[tokio::test]
    async fn helm_waits_until_an_operator_has_written_the_status() {
        let stage = Stage::new().await;
        let chart = tempfile::tempdir().unwrap();
        let manifest = json!({"apiVersion": "v2", "name": "shop", "version": "1.0.0"});
        let object = json!({
            "apiVersion": "leasewarden.dev/v1beta1", "kind": "ChangeStreamLeader",
            "metadata": {"name": "orders"}, "spec": {"streamName": "orders"},
        });
        std::fs::create_dir(chart.path().join("templates")).unwrap();
        std::fs::write(chart.path().join("Chart.yaml"), manifest.to_string()).unwrap();
        std::fs::write(chart.path().join("templates/leader.yaml"), object.to_string()).unwrap();
        let install = |namespace: &Namespace, timeout: &str| {
            let mut helm = helm(stage.control_plane);
            helm.args([
                "install",
                "--disable-openapi-validation",
                "--wait",
                timeout,
                "shop",
            ]);
            output(helm.arg(chart.path()).args(["--namespace", namespace.name()]))
        };
        install(&stage.namespace, "--timeout=2m").unwrap();
        assert_eq!(stage.get("orders").unwrap()["status"]["observedGeneration"], 1);
        let said = install(&Namespace::new("chart-no-operator").await, "--timeout=15s").unwrap_err();
        assert!(said.contains("InProgress"), "{said}");
    }
}
