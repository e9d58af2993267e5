//! The manifests of `docs/sidecar.md`.

use leasewarden_controlplane::ControlPlane;
use leasewarden_harness::kubectl;

use super::*;

#[tokio::test]
async fn the_manifests_in_the_docs_are_valid() {
    let ns = Namespace::new("http-manifests").await;
    let page = std::fs::read_to_string(concat!(env!("CARGO_MANIFEST_DIR"), "/docs/sidecar.md")).unwrap();
    let manifests: Vec<_> = page
        .split("```yaml")
        .skip(1)
        .map(|rest| rest.split("```").next().unwrap())
        .collect();
    assert_eq!(manifests.len(), 1);
    let file = ns.folder().join("manifests.yaml");
    std::fs::write(&file, manifests.join("---")).unwrap();
    let apply = ["apply", "--validate=strict", "-n", ns.name(), "-f"];
    output(kubectl(ControlPlane::shared().await, &apply).arg(file))
        .await
        .success();
}
