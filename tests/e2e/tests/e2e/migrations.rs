//! The init container of `docs/migrations.md`.

use leasewarden_e2e::eventually;
use serde_json::Value;

use crate::{
    programs::pods,
    support::{Namespace, pod_of, yaml},
};

const IMAGE: &str = concat!("ghcr.io/leasewarden/leasewarden:", env!("CARGO_PKG_VERSION"));

/// The image has no other program, so the migration is a wait for the release of the lock `gate`.
fn deployment() -> String {
    let init = yaml(include_str!("../../../../docs/migrations.md"), 0)
        .replace("shop:1", IMAGE)
        .replace(
            "alembic, upgrade, head",
            "leasewarden, wait, gate, --for=free, --timeout=1h",
        )
        .replace('\n', "\n      ");
    format!(
        "apiVersion: apps/v1
kind: Deployment
metadata: {{name: shop}}
spec:
  replicas: 3
  selector: {{matchLabels: {{app: shop}}}}
  template:
    metadata: {{labels: {{app: shop}}}}
    spec:
      containers:
        - name: shop
          image: leasewarden.local/pause:1
          securityContext:
            allowPrivilegeEscalation: false
            capabilities: {{drop: [ALL]}}
            runAsNonRoot: true
            seccompProfile: {{type: RuntimeDefault}}
      {init}"
    )
}

#[test]
fn no_app_starts_before_an_init_container_has_finished_the_migration() {
    let namespace = Namespace::new("migration");
    let holder_but = |lock: &str, other: &str| {
        eventually(format!("a holder of {lock} other than {other:?}"), || {
            let pod = pod_of(namespace.lease(lock)["spec"]["holderIdentity"].as_str()?);
            (!pod.is_empty() && pod != other).then_some(pod)
        })
    };
    let running = |containers: &str| {
        let list = namespace.json(&["get", "pods", "--selector=app=shop"]);
        let runs = |pod: &&Value| pod["status"][containers][0]["state"]["running"].is_object();
        list["items"].as_array().unwrap().iter().filter(runs).count()
    };
    pods(
        &namespace,
        1,
        &[
            "run",
            "gate",
            "--ttl=1h",
            "--",
            "leasewarden",
            "status",
            "gate",
            "--watch",
        ],
    );
    holder_but("gate", "");

    namespace.apply(&deployment());
    eventually("all init containers run", || {
        running("initContainerStatuses") == 3
    });
    let first = holder_but("shop-schema", "");
    namespace.kubectl(&["delete", "pod", &first]);
    holder_but("shop-schema", &first);
    assert_eq!(running("containerStatuses"), 0);

    namespace.kubectl(&["delete", "deployment", "program"]);
    eventually("all apps run", || running("containerStatuses") == 3);
}
