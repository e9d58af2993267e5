//! Tests the `FlowSchema` on a real API server. Each reply names the schema and the priority level of its request.

use leasewarden_controlplane::ControlPlane;
use leasewarden_harness::eventually;
use serde_json::{Value, json};

use crate::support::{apply, kind, name, output, render_in};

/// Objects that are deleted when this is dropped, because they belong to the whole cluster.
struct Applied {
    control_plane: &'static ControlPlane,
    file: tempfile::NamedTempFile,
}

impl Drop for Applied {
    fn drop(&mut self) {
        let _ = output(
            self.control_plane
                .kubectl()
                .args(["delete", "--wait=false", "-f"])
                .arg(self.file.path()),
        );
    }
}

fn uid(control_plane: &ControlPlane, object: &Value) -> String {
    let what = format!("{}/{}", kind(object), name(object));
    output(
        control_plane
            .kubectl()
            .args(["get", &what, "-o", "jsonpath={.metadata.uid}"]),
    )
    .unwrap()
}

/// The schema and the level of a request of this account.
async fn went_by(control_plane: &ControlPlane, namespace: &str, account: &str, path: &str) -> [String; 2] {
    let user = format!("system:serviceaccount:{namespace}:{account}");
    let groups = ["system:serviceaccounts", "system:authenticated"];
    let config = control_plane.config_for_user(&user, &groups).unwrap();
    let client = kube::Client::try_from(config).unwrap();
    let request = http::Request::get(path)
        .body(kube::client::Body::empty())
        .unwrap();
    // The request need not be permitted, because the API server classifies it before it checks that.
    let reply = client.send(request).await.unwrap();
    ["flowschema", "prioritylevel"].map(|what| {
        let header = reply.headers().get(format!("x-kubernetes-pf-{what}-uid"));
        header.unwrap().to_str().unwrap().to_owned()
    })
}

#[tokio::test]
async fn only_requests_of_workers_for_leases_use_the_charts_priority_level() {
    let control_plane = ControlPlane::shared().await;
    let namespace = control_plane.namespace("chart-flow").await.unwrap();
    let namespace = namespace.name();
    let values = json!({
        "flowControl": {"enabled": true, "serviceAccounts": [{"name": "*", "namespace": "chart-flow-others"}]},
        "worker": {"serviceAccounts": [{"name": "worker"}]},
    });
    let objects: Vec<_> = render_in(namespace, &values)
        .into_iter()
        .filter(|object| ["FlowSchema", "PriorityLevelConfiguration"].contains(&kind(object)))
        .collect();
    let file = apply(control_plane, &objects);
    let _applied = Applied { control_plane, file };
    let own = ["FlowSchema", "PriorityLevelConfiguration"].map(|wanted| {
        uid(
            control_plane,
            objects.iter().find(|object| kind(object) == wanted).unwrap(),
        )
    });

    let lease = format!("/apis/coordination.k8s.io/v1/namespaces/{namespace}/leases/orders");
    eventually("the schema applies", async || {
        let by = went_by(control_plane, namespace, "worker", &lease).await;
        (by == own).then_some(()).ok_or(by)
    })
    .await;
    assert_eq!(
        went_by(control_plane, "chart-flow-others", "anybody", &lease).await,
        own
    );
    assert_eq!(
        went_by(control_plane, namespace, "lw-leasewarden", &lease).await,
        own,
        "its own election"
    );
    // The level is not used for the locks of other accounts, nor for other requests of a worker.
    assert_ne!(went_by(control_plane, namespace, "somebody", &lease).await, own);
    let other = format!("/api/v1/namespaces/{namespace}/configmaps/x");
    assert_ne!(went_by(control_plane, namespace, "worker", &other).await, own);
}
