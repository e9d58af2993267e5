//! Tests the functions of a control plane that a test does not share.

use std::time::Duration;

use data_encoding::BASE64;
use k8s_openapi::api::coordination::v1::Lease;
use k8s_openapi::api::core::v1::{ConfigMap, Namespace};
use kube::api::{ListParams, PostParams};
use kube::{Api, Client};
use leasewarden_controlplane::ControlPlane;
use leasewarden_harness::eventually_within;
use rustix::process::{Pid, Signal, kill_process};
use tokio::time::timeout;

use crate::common::PATIENCE;

#[tokio::test]
async fn the_api_server_can_stop_crash_and_start_again() {
    let control_plane = ControlPlane::builder().start().await.unwrap();
    let namespace = control_plane.namespace("kept").await.unwrap();
    for kill in [false, true] {
        if kill {
            control_plane.kill_apiserver().await.unwrap();
        } else {
            control_plane.stop_apiserver().await.unwrap();
        }
        let refused = control_plane.client().unwrap().apiserver_version().await;
        assert!(
            matches!(refused, Err(kube::Error::HyperError(_) | kube::Error::Service(_))),
            "{refused:?}"
        );
        assert!(control_plane.stop_apiserver().await.is_err(), "stopped twice");
        control_plane.start_apiserver().await.unwrap();
        assert!(control_plane.start_apiserver().await.is_err(), "started twice");
        // It has the same address, certificates and data as before.
        Api::<Namespace>::all(control_plane.client().unwrap())
            .get(namespace.name())
            .await
            .unwrap();
    }
    control_plane.stop().unwrap();
}

#[tokio::test]
async fn a_start_for_leases_does_not_wait_for_other_resources() {
    let builder = ControlPlane::builder().without_controller_manager();
    let control_plane = builder.start().await.unwrap();
    control_plane.kill_apiserver().await.unwrap();
    // With an object that it cannot decode, the server never becomes ready.
    let [key, value] = ["/registry/storageclasses/broken", "?"].map(|text| BASE64.encode(text.as_bytes()));
    let body = serde_json::json!({"key": key, "value": value}).to_string();
    let put = http::Request::post("/v3/kv/put").body(body.into_bytes()).unwrap();
    let etcd = kube::Config::new(control_plane.etcd_url().unwrap().parse().unwrap());
    Client::try_from(etcd).unwrap().request_text(put).await.unwrap();

    control_plane.start_apiserver_for_leases().await.unwrap();
    let client = control_plane.client().unwrap();
    let mut lease = Lease::default();
    lease.metadata.name = Some("orders".to_owned());
    let leases = Api::<Lease>::namespaced(client.clone(), "default");
    leases.create(&PostParams::default(), &lease).await.unwrap();
    let readyz = http::Request::get("/readyz").body(Vec::new()).unwrap();
    let unready = client.request_text(readyz).await.unwrap_err().to_string();
    assert!(unready.contains("[-]informer-sync"), "{unready}");
}

#[tokio::test]
async fn etcd_and_the_api_server_can_be_paused() {
    let control_plane = ControlPlane::builder()
        .without_controller_manager()
        .start()
        .await
        .unwrap();
    let client = control_plane.client().unwrap();
    let maps = Api::<ConfigMap>::namespaced(client.clone(), "default");
    let write = |name: &str| {
        let mut map = ConfigMap::default();
        map.metadata.name = Some(name.to_owned());
        let maps = maps.clone();
        async move { maps.create(&PostParams::default(), &map).await }
    };
    write("before").await.unwrap();

    control_plane.pause_etcd().await.unwrap();
    assert!(
        timeout(Duration::from_secs(2), write("etcd-paused"))
            .await
            .is_err(),
        "a write went through"
    );
    control_plane.resume_etcd().await.unwrap();
    write("after-etcd").await.unwrap();

    control_plane.pause_apiserver().await.unwrap();
    let all = ListParams::default();
    let read = maps.list(&all);
    assert!(
        timeout(Duration::from_secs(2), read).await.is_err(),
        "a read was answered"
    );
    control_plane.resume_apiserver().await.unwrap();
    write("after-apiserver").await.unwrap();
    // `stop` must also work while a program is paused.
    control_plane.pause_etcd().await.unwrap();
    control_plane.stop().unwrap();
}

#[tokio::test]
async fn flags_can_be_added() {
    let control_plane = ControlPlane::builder()
        .without_controller_manager()
        .apiserver_arg("--anonymous-auth=false")
        .start()
        .await
        .unwrap();
    let mut anonymous = control_plane.kube_config();
    anonymous.auth_info = kube::config::AuthInfo::default();
    let refused = Client::try_from(anonymous).unwrap().apiserver_version().await;
    assert!(
        matches!(refused, Err(kube::Error::Api(ref status)) if status.code == 401),
        "{refused:?}"
    );
    assert!(control_plane.etcd_url().is_some());
    control_plane.stop().unwrap();
}

#[tokio::test]
async fn stop_fails_if_a_program_had_crashed() {
    let control_plane = ControlPlane::builder()
        .without_controller_manager()
        .start()
        .await
        .unwrap();
    let folder = control_plane.folder().unwrap().to_owned();
    let apiserver = || {
        std::fs::read_dir("/proc").unwrap().find_map(|entry| {
            let path = entry.ok()?.path();
            let line = std::fs::read_to_string(path.join("cmdline")).ok()?;
            let mine = line.contains("--secure-port") && line.contains(folder.to_str()?);
            mine.then(|| Pid::from_raw(path.file_name()?.to_str()?.parse().ok()?))
                .flatten()
        })
    };
    kill_process(apiserver().unwrap(), Signal::KILL).unwrap();
    eventually_within(PATIENCE, "it is dead", async || apiserver().is_none()).await;
    let error = format!("{:?}", control_plane.stop().unwrap_err());
    assert!(error.contains("kube-apiserver ended unexpectedly"), "{error}");
    assert!(folder.join("logs/kube-apiserver.log").exists());
    std::fs::remove_dir_all(folder).unwrap();
}
