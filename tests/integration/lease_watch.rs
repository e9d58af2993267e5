//! Watches that fail, or that a Role limits. The TTL is an hour, so a test would fail if a standby missed a release.

use std::time::Duration;

use leasewarden_controlplane::ControlPlane;
use leasewarden_faultproxy::{Canned, Fault, FaultProxy, Match, Seen, StatusCode};
use leasewarden_harness::log;
use serde_json::json;

use crate::support::{LOCKS, Namespace, Replica, eventually, is_list, is_watch};

#[tokio::test]
async fn after_an_error_event_the_watch_warns_and_lists_again() {
    log::begin();
    let ns = Namespace::new("error-event").await;
    let leadership = Replica::new(ns.locks(), "a", 3600).leads().await;
    let proxy = ns.proxy();
    let status = json!({"kind": "Status", "status": "Failure", "message": "etcd is gone", "code": 500});
    let event = format!("{}\n", json!({"type": "ERROR", "object": status}));
    proxy.rule(
        Match::watch(LOCKS),
        Fault::Respond(Canned::plain(StatusCode::OK, &event)),
    );
    let standby = Replica::new(ns.locks_behind(&proxy), "b", 3600).stands_by().await;
    eventually("the warning", || async {
        log::lines(&["WARN", ns.name(), "etcd is gone"]).pop()
    })
    .await;
    leadership.release().await;
    drop(standby.leads().await);
    assert!(proxy.count(is_list) >= 2);
}

mod long {
    use super::*;

    #[tokio::test]
    async fn with_a_role_that_names_its_leases_a_standby_watches_by_name() {
        log::begin();
        let ns = Namespace::new("by-name").await;
        let leadership = Replica::new(ns.locks(), "a", 3600).leads().await;
        let config = ns.user("named", &["patch"]).await;
        let role = format!(
            "apiVersion: rbac.authorization.k8s.io/v1\nkind: Role\nmetadata: {{name: named, namespace: {}}}\nrules:\n\
             - {{apiGroups: [coordination.k8s.io], resources: [leases], resourceNames: [orders], verbs: [get, update, list, watch]}}\n",
            ns.name()
        );
        ControlPlane::shared().await.apply_yaml(&role).await.unwrap();
        let proxy = FaultProxy::start(&config).unwrap();
        let standby = Replica::new(ns.locks_behind(&proxy), "b", 3600).stands_by().await;
        let is_permitted = |seen: &Seen| is_watch(seen) && seen.status() == Some(StatusCode::OK);
        eventually("it watches", async || proxy.count(is_permitted) > 0).await;
        proxy.forget_seen();
        tokio::time::sleep(Duration::from_secs(4)).await;
        // A last poll may have been on its way.
        assert!(proxy.seen().len() <= 1, "{:?}", proxy.seen());
        leadership.release().await;
        drop(standby.leads().await);
        assert_eq!(log::lines(&[ns.name(), "list and watch"]), [""; 0]);
    }
}
