//! A real API server accepts the chart's Pods in a namespace with strict rules.

use leasewarden_controlplane::ControlPlane;
use leasewarden_harness::eventually;
use serde_json::{Value, json};

use crate::support::{output, render_in, values_file};

#[tokio::test]
async fn pods_satisfy_the_restricted_profile() {
    let control_plane = ControlPlane::shared().await;
    let own = control_plane.namespace("chart-restricted").await.unwrap();
    let level = "pod-security.kubernetes.io/enforce=restricted";
    output(
        control_plane
            .kubectl()
            .args(["label", "namespace", own.name(), level]),
    )
    .unwrap();
    let deny = |mut pod: Value| {
        pod["apiVersion"] = "v1".into();
        pod["kind"] = "Pod".into();
        // The chart's service account does not exist here. `default` exists in each namespace.
        pod["spec"]["serviceAccountName"] = "default".into();
        pod["metadata"] = json!({"name": "p", "namespace": own.name()});
        let file = values_file(&pod);
        let mut create = control_plane.kubectl();
        create.args(["create", "--dry-run=server", "-f"]).arg(file.path());
        output(&mut create)
    };
    let objects = render_in(own.name(), &json!({}));
    let deployment = crate::support::one(&objects, "Deployment");
    let pods = [
        deployment["spec"]["template"].clone(),
        crate::support::one(&objects, "Pod").clone(),
    ];
    for pod in pods {
        eventually("the Pod is accepted", async || deny(pod.clone())).await;
        let mut rootful = pod.clone();
        rootful["spec"]["securityContext"] = json!({});
        let said = deny(rootful).unwrap_err();
        assert!(said.contains("violates PodSecurity"), "{said}");
    }
}
