//! Upgrades between the documented values, and from the previous release, while a leader has only the chart's permissions.

use std::path::Path;

use leasewarden::LeaseLockService;
use leasewarden_controlplane::ControlPlane;
use leasewarden_harness::{Release, Replica};
use serde_json::{Value, json};

use crate::{
    docs::documented_values,
    permissions::{config_of, may_exactly},
    support::{NAMESPACE, RELEASE, apply, chart, output, program, values_file},
};

/// The service account and the stream of the docs, and their namespace.
const WORKER: &str = "inventory";
const SHOP: &str = "shop";

/// Lets the chart bind the worker's service account.
pub(crate) fn with_worker(mut values: Value) -> Value {
    values["worker"]["serviceAccounts"] = json!([{"name": WORKER, "namespace": SHOP}]);
    values
}

fn merge(values: &mut Value, more: &Value) {
    match more.as_object() {
        Some(more) => more
            .iter()
            .for_each(|(key, value)| merge(&mut values[key], value)),
        None => *values = more.clone(),
    }
}

/// One documented set for each way to give workers their role. The one with the default role has all the other documented values, and
/// the first one has `worker.leases`.
fn sets() -> Vec<Value> {
    let mut sets = Vec::new();
    let way = |values: &Value| {
        let keys = values["worker"].as_object().unwrap().keys();
        (values["scope"].clone(), keys.cloned().collect::<Vec<_>>())
    };
    for values in documented_values().into_iter().map(with_worker) {
        // This is only for `helm template`.
        if values["worker"]["leasesByHook"] == false {
            continue;
        }
        match sets.iter().position(|known| way(known) == way(&values)) {
            None => sets.push(values),
            Some(0) => merge(&mut sets[0], &values),
            Some(_) => {}
        }
    }
    sets.sort_by_key(|values| values["worker"]["leases"].is_null());
    assert!(
        sets.len() >= 3 && sets[0]["worker"]["leases"].is_array(),
        "{sets:?}"
    );
    sets
}

/// A walk from 0 back to 0 that goes once from each number below `count` to each other one.
fn walk(count: usize) -> Vec<usize> {
    let mut steps = vec![0];
    for new in 1..count {
        steps.push(new);
        steps.extend((1..new).flat_map(|old| [old, new]));
        steps.push(0);
    }
    steps
}

struct Stage {
    plane: ControlPlane,
    helm: &'static str,
}

impl Stage {
    async fn new(helm: &'static str) -> Self {
        let plane = ControlPlane::builder().without_controller_manager();
        let plane = plane.start().await.unwrap();
        let namespaces = [NAMESPACE, SHOP, "billing"]
            .map(|name| json!({"apiVersion": "v1", "kind": "Namespace", "metadata": {"name": name}}));
        let monitoring = ["ServiceMonitor", "PrometheusRule"].map(|kind| {
            let (plural, group) = (format!("{}s", kind.to_lowercase()), "monitoring.coreos.com");
            let schema =
                json!({"openAPIV3Schema": {"type": "object", "x-kubernetes-preserve-unknown-fields": true}});
            json!({
                "apiVersion": "apiextensions.k8s.io/v1", "kind": "CustomResourceDefinition",
                "metadata": {"name": format!("{plural}.{group}")},
                "spec": {
                    "group": group, "scope": "Namespaced", "names": {"kind": kind, "plural": plural},
                    "versions": [{"name": "v1", "served": true, "storage": true, "schema": schema}],
                },
            })
        });
        apply(&plane, &[&namespaces[..], &monitoring].concat());
        Self { plane, helm }
    }

    /// Runs Helm, and checks that the worker then has the permissions of `values` and no others.
    async fn helm(&self, arguments: &[&str], values: &Value) {
        let mut helm = program(self.helm);
        helm.env("KUBECONFIG", self.plane.kubeconfig_path());
        helm.args(arguments).args(["--namespace", NAMESPACE]);
        output(&mut helm).unwrap_or_else(|said| panic!("{arguments:?} with {values}: {said}"));
        let intended = match values["worker"]["leases"].as_array() {
            None => "get,create,update,list,watch leases.coordination.k8s.io".to_owned(),
            Some(leases) => {
                let mut names: Vec<_> = leases
                    .iter()
                    .map(|lease| lease["name"].as_str().unwrap())
                    .collect();
                names.sort_unstable();
                format!(
                    "get,update,list,watch leases.coordination.k8s.io {}",
                    names.join(",")
                )
            }
        };
        may_exactly(&self.plane, WORKER, SHOP, SHOP, &[&intended]).await;
    }

    async fn upgrade(&self, chart: &Path, values: &Value) {
        let file = values_file(values);
        let [chart, file] = [chart, file.path()].map(|path| path.to_str().unwrap());
        // Helm would download all schemas for its own validation, which takes most of the time.
        let upgrade = [
            "upgrade",
            "--install",
            "--disable-openapi-validation",
            RELEASE,
            chart,
            "--values",
            file,
        ];
        self.helm(&upgrade, values).await;
    }
}

/// Installs the previous release with the widest role, and upgrades to today's chart with the narrowest one. Then it walks through all [`sets`].
async fn a_leader_keeps_its_lock(stage: &Stage, rolls_back: bool) {
    let (wide, sets) = (with_worker(json!({})), sets());
    stage
        .upgrade(&Release::previous().source().join("charts/leasewarden"), &wide)
        .await;
    let locks = LeaseLockService::builder(config_of(&stage.plane, WORKER, SHOP)).namespace(SHOP);
    let leader = Replica::of(WORKER, locks.build().unwrap(), "a", 90);
    let leadership = leader.leads().await;
    for step in walk(sets.len()) {
        stage.upgrade(&chart(), &sets[step]).await;
    }
    if rolls_back {
        stage.helm(&["rollback", RELEASE, "1"], &wide).await;
    }
    // A leadership has one token, and is never valid again once it is lost.
    leader.renews(1).await;
    assert!(leadership.is_valid());
    leadership.release().await;
}

mod previous_release {
    use super::*;

    #[tokio::test]
    async fn with_helm4_a_leader_keeps_its_lock_through_all_upgrades_from_the_previous_release_and_a_rollback()
     {
        a_leader_keeps_its_lock(&Stage::new("helm").await, true).await;
    }

    mod helm3 {
        use super::*;

        /// Helm 3 cannot roll back to a role that it has kept. `docs/upgrading.md` says so.
        #[tokio::test]
        async fn with_helm3_a_leader_keeps_its_lock_through_all_upgrades_from_the_previous_release() {
            a_leader_keeps_its_lock(&Stage::new("helm3").await, false).await;
        }
    }
}
