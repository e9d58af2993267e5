//! Missing permissions are named in the error, and do not end a standby at once.

use k8s_openapi::api::rbac::v1::Role;
use kube::api::{Patch, PatchParams};
use leasewarden::{
    DeploymentMode, LeaderElector, LockError,
    election::{Leader, LeaderElectionCoordinator},
};
use leasewarden_harness::log;
use serde_json::json;

use crate::support::{Namespace, Replica, STEADY_TTL, acquire, eventually, granted, release, secs};

#[tokio::test]
async fn each_missing_verb_is_named_with_the_resource() {
    let ns = Namespace::new("forbidden").await;
    granted(&ns.locks(), "fresh", "holder", secs(1)).await;
    let cases: [(&str, &[&str], &str); 3] = [
        ("get", &["create", "update"], "new"),
        ("create", &["get", "update"], "new"),
        ("update", &["get", "create"], "fresh"),
    ];
    for (missing, verbs, name) in cases {
        let locks = ns.locks_with(ns.user(&format!("lacks-{missing}"), verbs).await);
        let expected = format!(
            "403): {missing} leases.coordination.k8s.io in namespace {}",
            ns.name()
        );
        // The authorizer learns of a new Role through a watch of its own.
        eventually(("the missing verb is named", missing), || async {
            let error = acquire(&locks, name, "a", secs(15)).await.err()?;
            error.to_string().contains(&expected).then_some(())
        })
        .await;
    }
}

#[tokio::test]
async fn without_list_and_watch_a_standby_polls() {
    let ns = Namespace::new("no-watch").await;
    // The test is over long before this TTL.
    let leadership = Replica::new(ns.locks(), "a", 3600).leads().await;
    let config = ns.user("least", &["get", "create", "update"]).await;
    let standby = Replica::new(ns.locks_with(config), "b", 3600).stands_by().await;
    leadership.release().await;
    drop(standby.leads().await);
}

#[tokio::test]
async fn with_the_role_of_another_library_an_election_is_unready_until_it_could_lead() {
    log::begin();
    let (ns, stream) = (Namespace::new("old-role").await, "led-by-the-old-version");
    let old = ns.locks();
    granted(&old, stream, "old", secs(3600)).await;
    let config = ns.user("new", &["get", "create", "patch"]).await;
    let elector = LeaderElector::new(ns.locks_with(config));
    let election = elector.campaign(stream).unwrap();
    let named = [
        "WARN",
        stream,
        "missing permission: update leases",
        "kubectl create role",
    ];
    eventually("it is logged", async || !log::lines(&named).is_empty()).await;
    eventually("it stands by", async || {
        matches!(*election.leader().borrow(), Leader::Other(_))
    })
    .await;
    assert!(election.is_alive() && !election.is_ready());
    let coordinator = LeaderElectionCoordinator::new(elector);
    assert!(coordinator.is_ready());
    coordinator
        .register(stream, DeploymentMode::SingleLeader, |_| async {})
        .unwrap();
    eventually("it is logged again", async || log::lines(&named).len() > 1).await;
    assert!(!coordinator.is_ready());

    // The least that works: one Lease, which exists, and no watch.
    let rule = json!({"apiGroups": ["coordination.k8s.io"], "resources": ["leases"], "resourceNames": [stream], "verbs": ["get", "update"]});
    let (roles, patch) = (ns.api::<Role>(), Patch::Merge(json!({"rules": [rule]})));
    roles.patch("new", &PatchParams::default(), &patch).await.unwrap();
    eventually("it is ready", async || {
        election.is_ready() && coordinator.is_ready()
    })
    .await;
    release(&old, stream, "old").await;
    eventually("it leads", async || election.is_leader()).await;
}

#[tokio::test]
async fn without_create_an_election_leads_once_somebody_has_created_its_lease() {
    log::begin();
    let (ns, stream) = (Namespace::new("no-create").await, "created-by-hand");
    let config = ns.user("no-create", &["get", "update", "list", "watch"]).await;
    let election = LeaderElector::new(ns.locks_with(config))
        .campaign(stream)
        .unwrap();
    let named = ["WARN", stream, "missing permission (403): create leases"];
    eventually("it is logged", async || !log::lines(&named).is_empty()).await;
    // The watch does not report this Lease, because it lacks our labels.
    ns.create(stream, json!({}), json!({})).await;
    eventually("it leads", async || election.is_leader() && election.is_ready()).await;
}

#[tokio::test]
async fn a_quota_that_is_exceeded_is_not_called_a_missing_permission() {
    let ns = Namespace::new("quota").await;
    let none = "count/leases.coordination.k8s.io";
    let quota = format!(
        "apiVersion: v1\nkind: ResourceQuota\nmetadata: {{name: none, namespace: {}}}\nspec: {{hard: {{{none}: 0}}}}\n",
        ns.name()
    );
    let plane = leasewarden_controlplane::ControlPlane::shared().await;
    plane.apply_yaml(&quota).await.unwrap();
    let (locks, mut n) = (ns.locks(), 0);
    // The quota only works after a controller has seen it.
    let error = eventually("the quota counts", || {
        n += 1;
        let (locks, name) = (locks.clone(), format!("s-{n}"));
        async move { acquire(&locks, &name, "a", secs(15)).await.err() }
    })
    .await;
    let error = error.to_string();
    assert!(
        error.contains("exceeded quota: none") && !error.contains("permission"),
        "{error}"
    );
}

mod long {
    use super::*;

    #[tokio::test]
    async fn a_namespace_that_is_deleted_under_a_leader_ends_its_leadership_and_is_named() {
        let ns = Namespace::new("vanishes").await;
        let replica = Replica::new(ns.locks(), "a", STEADY_TTL);
        let leadership = replica.leads().await;
        let uri = format!("/api/v1/namespaces/{}", ns.name());
        let delete = http::Request::delete(&uri).body(Vec::new()).unwrap();
        ns.client.request::<serde_json::Value>(delete).await.unwrap();
        leadership.lost().await;
        let error = replica.elector.lead("orders").await.unwrap_err().to_string();
        assert!(
            error.contains("namespace") && error.contains(ns.name()),
            "{error}"
        );
    }

    #[tokio::test]
    async fn a_missing_permission_is_logged_at_once_and_returned_after_a_ttl() {
        log::begin();
        let (ns, stream) = (Namespace::new("unpermitted").await, "nobody-may-lock-this");
        let config = ns.user("reader", &["get", "list", "watch"]).await;
        let replica = Replica::of(stream, ns.locks_with(config), "a", 8);
        let leading = tokio::spawn({
            let elector = replica.elector.clone();
            async move { elector.lead(stream).await }
        });
        let named = ["WARN", stream, "missing permission (403): create leases"];
        eventually("it is logged", async || !log::lines(&named).is_empty()).await;
        assert!(!leading.is_finished(), "it is tried for a TTL");
        let error = leading.await.unwrap().unwrap_err();
        assert!(matches!(error, LockError::ActionRequired(_)), "{error}");
    }
}
