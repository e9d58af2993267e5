//! Compares the permissions of each service account on a real API server with the intended ones.

use std::collections::BTreeSet;

use k8s_openapi::api::authorization::v1::{SelfSubjectRulesReview, SelfSubjectRulesReviewSpec};
use kube::{Api, Client, api::PostParams};
use leasewarden_controlplane::{ControlPlane, TestNamespace};
use leasewarden_harness::eventually;
use serde_json::{Value, json};

use crate::support::{FULLNAME, RELEASE, apply, kind, objects_file, output, render_in};

pub(crate) struct Installed {
    pub(crate) control_plane: &'static ControlPlane,
    pub(crate) own: TestNamespace,
    pub(crate) other: TestNamespace,
    pub(crate) objects: Vec<Value>,
}

/// Applies the chart's roles, service accounts and Leases. `values` gets the name of a second namespace.
pub(crate) async fn install(values: impl FnOnce(&str) -> Value) -> Installed {
    let control_plane = ControlPlane::shared().await;
    let own = control_plane.namespace("chart-permissions").await.unwrap();
    let other = control_plane.namespace("chart-permissions-other").await.unwrap();
    let objects: Vec<Value> = render_in(own.name(), &values(other.name()))
        .into_iter()
        .filter(|object| kind(object).contains("Role") || ["ServiceAccount", "Lease"].contains(&kind(object)))
        .collect();
    apply(control_plane, &objects);
    Installed {
        control_plane,
        own,
        other,
        objects,
    }
}

impl Drop for Installed {
    /// Deletes the objects outside of namespaces, because the cluster may be used again. The namespaces are deleted by themselves.
    fn drop(&mut self) {
        let of_the_cluster: Vec<_> = self
            .objects
            .iter()
            .filter(|object| kind(object).starts_with("Cluster"))
            .collect();
        if !of_the_cluster.is_empty() {
            let file = objects_file(of_the_cluster);
            let _ = output(
                self.control_plane
                    .kubectl()
                    .args(["delete", "--wait=false", "-f"])
                    .arg(file.path()),
            );
        }
    }
}

impl Installed {
    async fn may_exactly(&self, account: &str, whose: &str, namespace: &str, intended: &[&str]) {
        may_exactly(self.control_plane, account, whose, namespace, intended).await;
    }
}

pub(crate) fn config_of(plane: &ControlPlane, account: &str, namespace: &str) -> kube::Config {
    let user = format!("system:serviceaccount:{namespace}:{account}");
    let own = format!("system:serviceaccounts:{namespace}");
    let groups = ["system:serviceaccounts", &own, "system:authenticated"];
    plane.config_for_user(&user, &groups).unwrap()
}

/// The output of `kubectl auth can-i --list`, with a line for each verb, such as `get leases.coordination.k8s.io`.
async fn may(plane: &ControlPlane, account: &str, whose: &str, namespace: &str) -> BTreeSet<String> {
    let client = Client::try_from(config_of(plane, account, whose)).unwrap();
    let review = SelfSubjectRulesReview {
        spec: SelfSubjectRulesReviewSpec {
            namespace: Some(namespace.to_owned()),
        },
        ..SelfSubjectRulesReview::default()
    };
    let review = Api::all(client)
        .create(&PostParams::default(), &review)
        .await
        .unwrap();
    let status = review.status.unwrap();
    assert!(!status.incomplete, "{status:?}");
    let mut lines = BTreeSet::new();
    for rule in status.resource_rules {
        for (group, resource) in product(rule.api_groups.as_ref(), rule.resources.as_ref()) {
            for verb in &rule.verbs {
                let what = if group.is_empty() {
                    resource.clone()
                } else {
                    format!("{resource}.{group}")
                };
                match rule.resource_names.as_deref() {
                    None | Some([]) => lines.insert(format!("{verb} {what}")),
                    Some(names) => lines.insert(format!("{verb} {what} {}", names.join(","))),
                };
            }
        }
    }
    for rule in status.non_resource_rules {
        for url in rule.non_resource_urls.iter().flatten() {
            lines.extend(rule.verbs.iter().map(|verb| format!("{verb} {url}")));
        }
    }
    lines
}

/// Waits until the account has exactly these permissions in the namespace, besides those that every account has.
pub(crate) async fn may_exactly(
    plane: &ControlPlane,
    account: &str,
    whose: &str,
    namespace: &str,
    intended: &[&str],
) {
    let intended: BTreeSet<_> = intended
        .iter()
        .flat_map(|line| {
            let (verbs, rest) = line.split_once(' ').unwrap();
            verbs.split(',').map(move |verb| format!("{verb} {rest}"))
        })
        .collect();
    let everybody = &may(plane, "somebody-without-any-role", whose, namespace).await;
    eventually((account, "has exactly", &intended, "in", namespace), async || {
        let may = may(plane, account, whose, namespace).await;
        let more: BTreeSet<_> = may.difference(everybody).cloned().collect();
        (more == intended).then_some(()).ok_or(more)
    })
    .await;
}

fn product(groups: Option<&Vec<String>>, resources: Option<&Vec<String>>) -> Vec<(String, String)> {
    let (groups, resources) = (
        groups.cloned().unwrap_or_default(),
        resources.cloned().unwrap_or_default(),
    );
    groups
        .iter()
        .flat_map(|group| {
            resources
                .iter()
                .map(move |resource| (group.clone(), resource.clone()))
        })
        .collect()
}

const OPERATOR: [&str; 4] = [
    "get,list,watch leases.coordination.k8s.io",
    "list,watch,create,patch,delete changestreamleaders.leasewarden.dev",
    "update changestreamleaders/status.leasewarden.dev",
    "create,patch events.events.k8s.io",
];
const ELECTION: [&str; 2] = [
    "get,list,watch,create leases.coordination.k8s.io",
    "update leases.coordination.k8s.io lw-leasewarden",
];

fn both(one: &[&'static str], two: &[&'static str]) -> Vec<&'static str> {
    one.iter().chain(two).copied().collect()
}

#[tokio::test]
async fn a_cluster_wide_operator_serves_all_namespaces_and_elects_in_its_own() {
    let installed = install(|_| json!({})).await;
    let (own, other) = (installed.own.name(), installed.other.name());
    installed
        .may_exactly(FULLNAME, own, own, &both(&OPERATOR, &ELECTION))
        .await;
    installed.may_exactly(FULLNAME, own, other, &OPERATOR).await;
}

#[tokio::test]
async fn a_namespaced_operator_has_no_permissions_in_other_namespaces() {
    let installed = install(|_| json!({"scope": "Namespaced"})).await;
    let (own, other) = (installed.own.name(), installed.other.name());
    installed
        .may_exactly(FULLNAME, own, own, &both(&OPERATOR, &ELECTION))
        .await;
    installed.may_exactly(FULLNAME, own, other, &[]).await;
}

#[tokio::test]
async fn an_operator_for_another_namespace_can_only_elect_in_its_own() {
    let installed = install(|other| json!({"scope": "Namespaced", "namespaces": [other]})).await;
    let (own, other) = (installed.own.name(), installed.other.name());
    installed.may_exactly(FULLNAME, own, other, &OPERATOR).await;
    installed.may_exactly(FULLNAME, own, own, &ELECTION).await;
    installed.may_exactly(FULLNAME, own, "default", &[]).await;
}

#[tokio::test]
async fn crash_takeover_adds_permissions_only_in_its_namespaces() {
    let installed = install(|other| json!({"operator": {"crashTakeover": {"namespaces": [other]}}})).await;
    let (own, other) = (installed.own.name(), installed.other.name());
    let more = ["list,watch pods", "update leases.coordination.k8s.io"];
    installed
        .may_exactly(FULLNAME, own, other, &both(&OPERATOR, &more))
        .await;
    installed
        .may_exactly(FULLNAME, own, "kube-system", &OPERATOR)
        .await;
}

#[tokio::test]
async fn pauses_add_permissions_only_in_their_namespaces() {
    let installed = install(|other| json!({"operator": {"pause": {"namespaces": [other]}}})).await;
    let (own, other) = (installed.own.name(), installed.other.name());
    let more = ["create,update leases.coordination.k8s.io"];
    installed
        .may_exactly(FULLNAME, own, other, &both(&OPERATOR, &more))
        .await;
    installed
        .may_exactly(FULLNAME, own, "kube-system", &OPERATOR)
        .await;
}

#[tokio::test]
async fn the_admin_of_a_namespace_can_opt_in_and_grants_no_more_than_that() {
    let installed = install(|_| json!({})).await;
    let (own, other) = (installed.own.name(), installed.other.name());
    let bind = |arguments: &str| {
        let mut kubectl = installed.control_plane.kubectl();
        kubectl.args(["create", "rolebinding", "--namespace", other]);
        output(kubectl.args(arguments.split(' ')))
    };
    bind("kim --clusterrole admin --user kim").unwrap();
    let opt_in =
        format!("opt-in --clusterrole {FULLNAME}-opt-in.{own} --serviceaccount {own}:{FULLNAME} --as kim");
    eventually("the API server knows that kim is an admin", async || {
        bind(&opt_in)
    })
    .await;
    let more = ["list,watch pods", "create,update leases.coordination.k8s.io"];
    installed
        .may_exactly(FULLNAME, own, other, &both(&OPERATOR, &more))
        .await;
    installed
        .may_exactly(FULLNAME, own, "kube-system", &OPERATOR)
        .await;
}

#[tokio::test]
async fn features_that_are_off_need_no_permissions() {
    let installed = install(|_| {
        json!({"scope": "Namespaced", "replicaCount": 1, "operator": {
            "discovery": false, "events": false, "leaderElection": {"enabled": false},
        }})
    })
    .await;
    let own = installed.own.name();
    let less = [
        "get,list,watch leases.coordination.k8s.io",
        "list,watch,patch,delete changestreamleaders.leasewarden.dev",
        "update changestreamleaders/status.leasewarden.dev",
    ];
    installed.may_exactly(FULLNAME, own, own, &less).await;
}

#[tokio::test]
async fn secure_metrics_add_two_reviews_and_readers_can_read() {
    let installed = install(|other| {
        json!({"metrics": {"secure": {"enabled": true, "readers": [{"name": "prometheus", "namespace": other}]}}})
    })
    .await;
    let (own, other) = (installed.own.name(), installed.other.name());
    let reviews = [
        "create tokenreviews.authentication.k8s.io",
        "create subjectaccessreviews.authorization.k8s.io",
    ];
    installed
        .may_exactly(FULLNAME, own, other, &both(&OPERATOR, &reviews))
        .await;
    installed
        .may_exactly("prometheus", other, other, &["get /metrics"])
        .await;
}

#[tokio::test]
async fn a_worker_can_use_the_leases_of_its_namespace_but_not_delete_them() {
    let installed = install(|other| {
        json!({"worker": {"serviceAccounts": [{"name": "worker"}, {"name": "worker", "namespace": other}]}})
    })
    .await;
    let (own, other) = (installed.own.name(), installed.other.name());
    let worker = ["get,create,update,list,watch leases.coordination.k8s.io"];
    installed.may_exactly("worker", own, own, &worker).await;
    installed.may_exactly("worker", other, other, &worker).await;
    installed.may_exactly("worker", own, other, &[]).await;
}

#[tokio::test]
async fn a_worker_cannot_watch_if_that_is_switched_off() {
    let installed =
        install(|_| json!({"worker": {"role": {"watch": false}, "serviceAccounts": [{"name": "worker"}]}}))
            .await;
    let own = installed.own.name();
    installed
        .may_exactly(
            "worker",
            own,
            own,
            &["get,create,update leases.coordination.k8s.io"],
        )
        .await;
}

#[tokio::test]
async fn a_worker_can_be_limited_to_listed_leases() {
    let installed = install(|_| {
        json!({"worker": {"serviceAccounts": [{"name": "worker"}], "leases": [{"name": "returns"}, {"name": "orders"}]}})
    })
    .await;
    let own = installed.own.name();
    let named = ["get,update,list,watch leases.coordination.k8s.io orders,returns"];
    installed.may_exactly("worker", own, own, &named).await;
}

#[tokio::test]
async fn the_selftest_can_use_only_its_own_lease() {
    let installed = install(|_| json!({})).await;
    let (own, other) = (installed.own.name(), installed.other.name());
    let account = format!("{RELEASE}-leasewarden-selftest");
    let selftest = [
        "create leases.coordination.k8s.io",
        "get,update leases.coordination.k8s.io leasewarden-selftest",
    ];
    installed.may_exactly(&account, own, own, &selftest).await;
    installed.may_exactly(&account, own, other, &[]).await;
}
