//! TLS, certificates, watches and conflicts with a real API server.

use http::Request;
use http_body_util::BodyExt as _;
use k8s_openapi::api::coordination::v1::Lease;
use kube::api::{ListParams, PostParams};
use kube::client::Body;
use kube::{Api, Client};
use leasewarden_controlplane::ControlPlane;
use leasewarden_faultproxy::{Fault, FaultProxy, Match};
use leasewarden_harness::LIMIT;

#[tokio::test]
async fn a_write_is_applied_even_if_its_reply_is_lost() {
    let control_plane = ControlPlane::shared().await;
    let namespace = control_plane.namespace("proxied").await.unwrap();
    let base = control_plane.kube_config();
    let proxy = FaultProxy::start(&base).unwrap();
    let client = Client::try_from(proxy.kube_config(&base)).unwrap();
    let leases = Api::<Lease>::namespaced(client.clone(), namespace.name());

    // Without a version, the server first waits until its cache has reached etcd's revision. With etcd 3.4.16, that fails
    // unless somebody writes a Lease meanwhile.
    let before = leases.list(&ListParams::default()).await.unwrap();
    let version = before.metadata.resource_version.unwrap();
    let path = format!(
        "/apis/coordination.k8s.io/v1/namespaces/{namespace}/leases?watch=true&resourceVersion={version}"
    );
    let mut watch = client
        .send(Request::get(path).body(Body::empty()).unwrap())
        .await
        .unwrap()
        .into_body();

    let mut lease = Lease::default();
    lease.metadata.name = Some("a".to_owned());
    let created = leases.create(&PostParams::default(), &lease).await.unwrap();

    let lost = proxy.rule(Match::put("/leases/a").times(1), Fault::DropReply);
    let mut changed = created.clone();
    changed.spec.get_or_insert_default().holder_identity = Some("me".to_owned());
    leases
        .replace("a", &PostParams::default(), &changed)
        .await
        .unwrap_err();
    lost.wait_fired(1, LIMIT).await.unwrap();
    let conflict = leases
        .replace("a", &PostParams::default(), &changed)
        .await
        .unwrap_err();
    assert!(matches!(conflict, kube::Error::Api(status) if status.code == 409));

    let mut events = String::new();
    while !events.contains("\"holderIdentity\":\"me\"") {
        let frame = tokio::time::timeout(LIMIT, watch.frame())
            .await
            .unwrap()
            .unwrap_or_else(|| panic!("the watch has ended after: {events}"))
            .unwrap();
        events += std::str::from_utf8(&frame.into_data().unwrap()).unwrap();
    }
    assert!(
        events.contains("ADDED") && events.contains("MODIFIED"),
        "{events}"
    );
}
