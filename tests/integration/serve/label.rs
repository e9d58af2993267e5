//! The label of the leader's Pod.

#[cfg(target_os = "linux")]
mod takeovers;

use k8s_openapi::api::core::v1::Pod;
use kube::ResourceExt;

use super::*;

const STALE: &str = "leasewarden.dev/leads.payments";
const LABEL: &str = "leasewarden.dev/leads.orders";

#[tokio::test]
async fn the_pod_is_labelled_only_while_it_leads() {
    let ns = Namespace::new("http-label").await;
    let pods = ns.api::<Pod>();
    ns.create_pod(json!({"name": "shop", "labels": {"app": "shop", STALE: "true"}}))
        .await;
    let labels = || async {
        let pod = pods.get("shop").await.unwrap();
        let labels = pod.labels().keys().filter(|label| label.contains("leasewarden"));
        labels.cloned().collect::<Vec<_>>()
    };
    let has = async |wanted: &[&str]| {
        eventually(("the Pod has", wanted), async || labels().await == wanted).await;
    };

    let mut command = Server::command(&ns, &["--label-leader"]);
    command.env("POD_NAME", "shop").env("POD_NAMESPACE", ns.name());
    let mut server = Server::run(&mut command).await;
    has(&[]).await;
    let mut caller = server.lead("orders", 3_600_000).await;
    caller.hears("leading").await;
    has(&[LABEL]).await;
    drop(caller);
    has(&[]).await;

    eventually("the Pod is labelled", || async {
        let acquire = json!({"instance": "a", "ttl_ms": 3000});
        server.call("POST", "/v1/streams/orders/acquire", acquire).await;
        (labels().await == [LABEL]).then_some(())
    })
    .await;
    has(&[]).await; // because nobody renews the lock
    assert_eq!(server.process.ends_after(Signal::TERM).await.code(), Some(0));
}

#[tokio::test]
async fn the_label_needs_the_name_of_the_pod() {
    let ns = Namespace::new("http-nameless").await;
    let mut command = Server::command(&ns, &["--label-leader"]);
    let said = refusal(&mut command).await;
    assert!(said.contains("Set the variable POD_NAME"), "{said}");
}
