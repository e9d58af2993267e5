//! Values that cannot work together are refused before anything is installed, with advice.

use serde_json::json;

use crate::support::{NAMESPACE, read, render, template};

#[test]
fn all_reasons_are_reported_at_once() {
    let values = json!({"namespaces": ["a"], "metrics": {"port": 8081}});
    let said = template(NAMESPACE, &values).unwrap_err();
    assert!(
        said.contains("namespaces: needs") && said.contains("metrics.port: must differ"),
        "{said}"
    );
}

#[test]
fn similar_values_that_work_are_accepted() {
    for values in [
        json!({"replicaCount": 1, "podDisruptionBudget": {"minAvailable": 1}}),
        json!({"podDisruptionBudget": {"minAvailable": "50%"}}),
        json!({"replicaCount": null, "podDisruptionBudget": {"minAvailable": 2}}),
        json!({"replicaCount": 3, "podDisruptionBudget": {"minAvailable": "66%"}}),
        json!({"extraArgs": ["--namespaces-of-another=1"]}),
        json!({"worker": {"leases": [{"name": "a"}, {"name": "a", "namespace": "shop"}]}}),
        json!({"worker": {"leases": [{"name": "orders-xw7ukzxksfz", "stream": "Orders"}]}}),
    ] {
        render(&values);
    }
}

#[test]
fn an_old_kubernetes_is_refused() {
    let mut helm = crate::support::program("helm");
    helm.args(["template", "lw"])
        .arg(crate::support::chart())
        .args(["--kube-version", "1.31.0"]);
    let said = crate::support::output(&mut helm).unwrap_err();
    assert!(said.contains(">=1.32.0-0"), "{said}");
}

mod long {
    use super::*;

    #[test]
    #[allow(clippy::too_many_lines, reason = "a table")]
    fn values_that_cannot_work_together_are_refused_with_a_reason() {
        let authorization = json!({"credentials": {"name": "t", "key": "k"}});
        let table = [
            (json!({"enabled": false}), "add `condition: leasewarden.enabled`"),
            (json!({"namespaces": ["a"]}), "namespaces: needs scope=Namespaced"),
            (
                json!({"scope": "Namespaced", "operator": {"crashTakeover": {"namespaces": ["shop"]}}}),
                "operator.crashTakeover.namespaces: the operator does not serve shop",
            ),
            (
                json!({"scope": "Namespaced", "operator": {"pause": {"namespaces": ["shop"]}}}),
                "operator.pause.namespaces: the operator does not serve shop",
            ),
            (
                json!({"operator": {"crashTakeover": {"podSelector": "app=a"}}}),
                "operator.crashTakeover.podSelector: needs",
            ),
            (
                json!({"scope": "Namespaced", "metrics": {"secure": {"enabled": true}}}),
                "metrics.secure.enabled: needs scope=Cluster",
            ),
            (
                json!({"scope": "Namespaced", "rbac": {"aggregate": true}}),
                "rbac.aggregate: needs scope=Cluster",
            ),
            (
                json!({"replicaCount": 2, "operator": {"leaderElection": {"enabled": false}}}),
                "replicaCount: must be 0 or 1 with operator.leaderElection.enabled=false",
            ),
            (
                json!({"replicaCount": 1, "operator": {"leaderElection": {"enabled": false}}, "strategy": {"rollingUpdate": {"maxUnavailable": 1}}}),
                "strategy.rollingUpdate.maxSurge: must be 0",
            ),
            (
                json!({"serviceAccount": {"create": false}}),
                "serviceAccount.name: must be given",
            ),
            (
                json!({"metrics": {"port": 8081}}),
                "metrics.port: must differ from health.port",
            ),
            (
                json!({"metrics": {"enabled": false, "serviceMonitor": {"enabled": true}}}),
                "metrics.serviceMonitor.enabled: needs metrics.enabled=true",
            ),
            (
                json!({"metrics": {"enabled": false, "podMonitor": {"enabled": true}}}),
                "metrics.podMonitor.enabled: needs metrics.enabled=true",
            ),
            (
                json!({"metrics": {"enabled": false, "prometheusRule": {"enabled": true, "job": "x"}}}),
                "metrics.prometheusRule.enabled: needs metrics.enabled=true",
            ),
            (
                json!({"metrics": {"enabled": false, "dashboard": {"enabled": true}}}),
                "metrics.dashboard.enabled: needs metrics.enabled=true",
            ),
            (
                json!({"metrics": {"enabled": false, "secure": {"enabled": true}}}),
                "metrics.secure.enabled: needs metrics.enabled=true",
            ),
            (
                json!({"metrics": {"serviceMonitor": {"enabled": true}, "podMonitor": {"enabled": true}}}),
                "metrics.podMonitor.enabled: not together with metrics.serviceMonitor.enabled",
            ),
            (
                json!({"metrics": {"serviceMonitor": {"enabled": true}, "service": {"enabled": false}}}),
                "metrics.serviceMonitor.enabled: needs metrics.service.enabled=true",
            ),
            (
                json!({"metrics": {"podMonitor": {"enabled": true}, "secure": {"enabled": true}}}),
                "metrics.podMonitor.authorization: must be given with metrics.secure.enabled=true",
            ),
            (
                json!({"metrics": {"prometheusRule": {"enabled": true}}}),
                "metrics.prometheusRule.enabled: needs metrics.serviceMonitor.enabled=true",
            ),
            (
                json!({"metrics": {
                    "prometheusRule": {"enabled": true, "job": "x"},
                    "podMonitor": {"enabled": true, "authorization": authorization},
                }}),
                "metrics.prometheusRule.job: not together with serviceMonitor or podMonitor",
            ),
            (
                json!({"podDisruptionBudget": {"minAvailable": 1, "maxUnavailable": 1}}),
                "podDisruptionBudget: set minAvailable or maxUnavailable, not both",
            ),
            (
                json!({"podDisruptionBudget": {"minAvailable": 2}}),
                "podDisruptionBudget.minAvailable: if 2 of 2 replicas must stay, no node can be drained",
            ),
            (
                json!({"podDisruptionBudget": {"minAvailable": "100%"}}),
                "podDisruptionBudget.minAvailable: if 100% of 2 replicas must stay, no node can be drained",
            ),
            (
                // 51% of two replicas are two, because percentages are rounded up.
                json!({"podDisruptionBudget": {"minAvailable": "51%"}}),
                "podDisruptionBudget.minAvailable: if 51% of 2 replicas must stay, no node can be drained",
            ),
            (
                json!({"replicaCount": 3, "podDisruptionBudget": {"minAvailable": "67%"}}),
                "podDisruptionBudget.minAvailable: if 67% of 3 replicas must stay, no node can be drained",
            ),
            (
                json!({"podDisruptionBudget": {"maxUnavailable": 0}}),
                "podDisruptionBudget.maxUnavailable: if 0 replicas may stop, no node can be drained",
            ),
            (
                json!({"worker": {"role": {"create": false}, "serviceAccounts": [{"name": "w"}]}}),
                "worker.serviceAccounts: needs worker.role.create=true",
            ),
            (
                json!({"worker": {"role": {"create": false}, "namespaces": ["shop"]}}),
                "worker.namespaces: needs worker.role.create=true",
            ),
            (
                json!({"worker": {"leases": [{"name": "a"}], "namespaces": ["shop"]}}),
                "add a Lease in namespace shop, or remove it from worker.namespaces",
            ),
            (
                json!({"worker": {"leases": [{"name": "a"}, {"name": "a"}]}}),
                "worker.leases: leasewarden-system/a is listed twice",
            ),
            (
                json!({"worker": {"leases": [{"name": "orders-xw7ukzxksfz"}]}}),
                "worker.leases: orders-xw7ukzxksfz needs `stream`",
            ),
            (
                json!({"worker": {"leases": [{"name": "app.orders"}]}}),
                "worker.leases: app.orders needs `stream`",
            ),
            (
                json!({"worker": {"leases": [{"name": "a".repeat(53)}]}}),
                "needs `stream`",
            ),
            (
                json!({"worker": {"leases": [{"name": "a"}], "serviceAccounts": [{"name": "w", "namespace": "shop"}]}}),
                "worker.leases: add a Lease in namespace shop",
            ),
            (
                json!({"flowControl": {"enabled": true}}),
                "flowControl.enabled: needs worker.serviceAccounts or flowControl.serviceAccounts",
            ),
            (
                json!({"flowControl": {"handSize": 65}}),
                "flowControl.handSize: must be at most flowControl.queues",
            ),
            (
                json!({"extraArgs": ["--namespace=a"]}),
                "extraArgs: --namespace is set by the chart",
            ),
            (json!({"extraArgs": ["-na"]}), "extraArgs: -n is set by the chart"),
            (
                json!({"extraEnv": [{"name": "LEASEWARDEN_NAMESPACE", "value": "a"}]}),
                "extraEnv: LEASEWARDEN_NAMESPACE is set by the chart",
            ),
            (
                json!({"extraEnv": [{"name": "POD_NAME"}]}),
                "extraEnv: POD_NAME is set by the chart",
            ),
        ];
        let mut all = String::new();
        for (values, says) in &table {
            let said = template(NAMESPACE, values).expect_err(says);
            assert!(said.contains(says), "{values}: {said}");
            all += &said;
        }
        // Each refusal in the template must have a row above.
        let written = read("charts/leasewarden/templates/_refusals.tpl");
        let texts = written
            .split("append $no ")
            .skip(1)
            .map(|rest| rest.split('"').nth(1).unwrap());
        for text in texts {
            // Search for the longest piece of the text between the placeholders.
            let pieces = text.split("%s").flat_map(|piece| piece.split("%v"));
            let piece = pieces.max_by_key(|piece| piece.len()).unwrap();
            assert!(all.contains(piece), "no row reaches {text:?}");
        }
    }
}
