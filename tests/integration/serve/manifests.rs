//! The manifests of `docs/http.md`.

use super::*;

#[tokio::test]
async fn the_manifests_in_the_docs_are_valid() {
    let world = World::new("http-manifests").await;
    let page = std::fs::read_to_string(root().join("docs/http.md")).unwrap();
    let manifests: Vec<_> = page
        .split("```yaml")
        .skip(1)
        .map(|rest| rest.split("```").next().unwrap())
        .collect();
    assert_eq!(manifests.len(), 2);
    let mut kubectl = Command::from(ControlPlane::shared().await.kubectl());
    let mut child = kubectl
        .args(["apply", "--validate=strict", "-n", world.ns(), "-f", "-"])
        .stdin(Stdio::piped())
        .stderr(Stdio::piped())
        .kill_on_drop(true)
        .spawn()
        .unwrap();
    child
        .stdin
        .take()
        .unwrap()
        .write_all(manifests.join("---").as_bytes())
        .await
        .unwrap();
    let output = timeout(LIMIT, child.wait_with_output()).await.unwrap().unwrap();
    assert!(
        output.status.success(),
        "{}",
        String::from_utf8_lossy(&output.stderr)
    );
}
