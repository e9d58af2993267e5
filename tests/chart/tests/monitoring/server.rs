//! A real API server accepts everything that the chart can render. It checks every field.
//!
//! The CRDs of the Prometheus operator are created if they are missing.

use leasewarden_controlplane::{ControlPlane, monitoring_crds};
use leasewarden_harness::eventually;
use serde_json::json;
use tokio::sync::OnceCell;

use crate::{
    cases::cases,
    support::{APPLY, all, objects_file, output, render_in, values_file},
};

/// Accepts that the object exists already.
fn exists(created: Result<String, String>) {
    if let Err(said) = created {
        assert!(
            said.contains("AlreadyExists") || said.contains("already exists"),
            "{said}"
        );
    }
}

/// Creates the CRDs once, and waits until the API server serves them.
async fn with_monitoring(control_plane: &ControlPlane) {
    static DONE: OnceCell<()> = OnceCell::const_new();
    DONE.get_or_init(|| async {
        for file in monitoring_crds().unwrap_or_else(|error| panic!("{error}")) {
            let mut create = control_plane.kubectl();
            create.args(["create", "-f"]).arg(&file);
            exists(output(&mut create));
            // At first the CRD has no conditions, and then kubectl fails instead of waiting.
            eventually("the CRD is established", async || {
                let mut wait = control_plane.kubectl();
                wait.args(["wait", "--for=condition=Established", "--timeout=60s", "-f"]);
                output(wait.arg(&file))
            })
            .await;
        }
    })
    .await;
}

#[tokio::test]
async fn the_api_server_accepts_everything_that_the_chart_renders() {
    let control_plane = ControlPlane::shared().await;
    with_monitoring(control_plane).await;
    let (own, other) = (
        control_plane.namespace("chart").await.unwrap(),
        control_plane.namespace("chart-other").await.unwrap(),
    );
    for case in cases(other.name()) {
        let objects = render_in(own.name(), &case.values);
        // The API server accepts a Pod only if its service account exists. This is a dry run, so create the account first.
        for pod in all(&objects, "Pod") {
            let account = pod["spec"]["serviceAccountName"].as_str().unwrap();
            let mut create = control_plane.kubectl();
            create.args(["create", "serviceaccount", account, "-n", own.name()]);
            exists(output(&mut create));
        }
        let file = objects_file(&objects);
        let mut apply = control_plane.kubectl();
        apply
            .args(APPLY)
            .args(["--dry-run=server", "--force-conflicts"])
            .args(["-o", "name", "-f"])
            .arg(file.path());
        let said = output(&mut apply).unwrap_or_else(|said| panic!("{}: {said}", case.name));
        assert_eq!(said.lines().count(), objects.len(), "{}: {said}", case.name);
    }
}

/// The schemas of the monitors must be strict. Otherwise, the test above would prove little.
#[tokio::test]
async fn a_monitor_with_an_unknown_field_or_a_wrong_value_is_refused() {
    let control_plane = ControlPlane::shared().await;
    with_monitoring(control_plane).await;
    let own = control_plane.namespace("chart").await.unwrap();
    let objects = render_in(own.name(), &json!({"metrics": {"podMonitor": {"enabled": true}}}));
    let monitor = crate::support::one(&objects, "PodMonitor");
    // Only a ServiceMonitor has the field `bearerTokenFile`.
    for (field, value) in [("bearerTokenFile", "x"), ("interval", "often")] {
        let mut monitor = monitor.clone();
        monitor["spec"]["podMetricsEndpoints"][0][field] = value.into();
        let file = values_file(&monitor);
        let mut apply = control_plane.kubectl();
        apply
            .args(APPLY)
            .args(["--dry-run=server", "-f"])
            .arg(file.path());
        let said = output(&mut apply).unwrap_err();
        assert!(said.contains(field), "{said}");
    }
}
