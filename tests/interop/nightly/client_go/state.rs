//! client-go reports nothing about its work, so nothing that it does may look like a failure.

use leasewarden_controlplane::ControlPlane;
use leasewarden_harness::{Namespace, Replica, eventually, output};

use super::{ClientGo, QUICK};

#[tokio::test]
async fn client_go_is_leading_and_its_crash_is_no_failure_of_the_work() {
    let ns = Namespace::new("client-go-state").await;
    let kubeconfig = ControlPlane::shared().await.kubeconfig_path();
    let shows = async |why: &str| {
        eventually(why, async || {
            let table = output(&mut ns.command(&["status", "orders", "-owide"]))
                .await
                .success();
            assert!(!table.contains("Fail"), "{table}");
            if table.contains("Leading") && table.contains(why) {
                Ok(())
            } else {
                Err(table)
            }
        })
        .await;
    };
    let ours = Replica::new(ns.locks(), "ours", 600);
    let first = ours.leads().await;
    let mut other = ClientGo::start(&ns, kubeconfig, "client-go", "orders", QUICK).await;
    first.release().await;
    other.leads().await;
    shows("does not report on its work").await;
    other.kill();
    let _second = ours.leads().await;
    shows("The work runs").await;
}
