//! The operator's Pods, for each value that changes them.

use serde_json::{Value, json};

use crate::support::{all, args, container, name, one, read, render};

#[test]
fn pods_are_restricted_and_their_file_system_is_read_only() {
    let objects = render(&json!({}));
    for (pod, what) in [
        (
            &one(&objects, "Deployment")["spec"]["template"]["spec"],
            "operator",
        ),
        (&one(&objects, "Pod")["spec"], "helm test"),
    ] {
        assert_eq!(pod["securityContext"]["runAsNonRoot"], true, "{what}");
        assert_eq!(
            pod["securityContext"]["seccompProfile"]["type"], "RuntimeDefault",
            "{what}"
        );
        let context = &pod["containers"][0]["securityContext"];
        assert_eq!(context["allowPrivilegeEscalation"], false, "{what}");
        assert_eq!(context["readOnlyRootFilesystem"], true, "{what}");
        assert_eq!(context["capabilities"], json!({"drop": ["ALL"]}), "{what}");
    }
}

/// `OpenShift` assigns a user and a group to each namespace, and refuses others.
#[test]
fn a_platform_can_choose_the_user_and_group() {
    let objects = render(&json!({"metrics": {"secure": {"enabled": true, "certificateSecret": "c"}}}));
    let deployment = &one(&objects, "Deployment")["spec"]["template"]["spec"];
    for pod in [deployment, &one(&objects, "Pod")["spec"]] {
        for context in [&pod["securityContext"], &pod["containers"][0]["securityContext"]] {
            for id in ["runAsUser", "runAsGroup", "fsGroup", "supplementalGroups"] {
                assert!(context.get(id).is_none(), "{id}: {context}");
            }
        }
    }
    // With `runAsNonRoot`, the kubelet needs a number.
    let dockerfile = read("Dockerfile");
    let user = dockerfile.lines().find_map(|line| line.strip_prefix("USER "));
    let (user, _) = user.unwrap().split_once(':').unwrap();
    assert!(user.parse::<u32>().unwrap() > 0);
}

#[test]
fn the_helm_test_gets_no_sidecar_and_has_the_users_labels() {
    let values = json!({
        "podLabels": {"team": "a", "sidecar.istio.io/inject": "true"}, "podAnnotations": {"note": "b"},
    });
    let objects = render(&values);
    let metadata = &one(&objects, "Pod")["metadata"];
    assert_eq!(metadata["labels"]["team"], "a");
    assert_eq!(metadata["annotations"]["note"], "b");
    assert_eq!(metadata["labels"]["sidecar.istio.io/inject"], "false");
    assert_eq!(metadata["annotations"]["linkerd.io/inject"], "disabled");
    let operator = &one(&objects, "Deployment")["spec"]["template"]["metadata"]["labels"];
    assert_eq!(operator["sidecar.istio.io/inject"], "true");
    let objects = render(&json!({"tests": {"podLabels": {"sidecar.istio.io/inject": null, "own": "c"}}}));
    let labels = &one(&objects, "Pod")["metadata"]["labels"];
    assert_eq!(labels["own"], "c");
    assert!(labels.get("sidecar.istio.io/inject").is_none());
}

#[test]
fn another_tool_can_set_the_number_of_replicas() {
    let objects = render(&json!({"replicaCount": null}));
    assert!(one(&objects, "Deployment")["spec"].get("replicas").is_none());
    assert_eq!(one(&objects, "PodDisruptionBudget")["spec"]["maxUnavailable"], 1);
}

#[test]
fn the_three_probes_use_the_health_port() {
    let objects = render(&json!({"health": {"port": 9999}}));
    let container = container(&objects);
    for (probe, path) in [
        ("livenessProbe", "/healthz"),
        ("readinessProbe", "/readyz"),
        ("startupProbe", "/healthz"),
    ] {
        assert_eq!(
            container[probe]["httpGet"],
            json!({"path": path, "port": "health"}),
            "{probe}"
        );
        assert!(container[probe]["periodSeconds"].is_u64(), "{probe}");
    }
    assert!(
        container["ports"]
            .as_array()
            .unwrap()
            .iter()
            .any(|p| p["name"] == "health" && p["containerPort"] == 9999)
    );
    assert!(args(&objects).contains(&"--health-probe-bind-address=:9999"));
}

#[test]
fn resources_and_scheduling_follow_the_values() {
    let given = json!({
        "resources": {"requests": {"cpu": "1"}}, "nodeSelector": {"a": "b"}, "priorityClassName": "high",
        "tolerations": [{"key": "k", "operator": "Exists"}], "affinity": {"podAntiAffinity": {"x": []}},
    });
    let objects = render(&given);
    assert_eq!(container(&objects)["resources"]["requests"]["cpu"], "1");
    assert_eq!(
        container(&objects)["resources"]["limits"]["memory"],
        "256Mi",
        "defaults that nobody took away stay"
    );
    let pod = &one(&objects, "Deployment")["spec"]["template"]["spec"];
    for pod in [pod, &one(&objects, "Pod")["spec"]] {
        assert_eq!(
            pod["nodeSelector"],
            json!({"a": "b", "kubernetes.io/os": "linux"})
        );
    }
    for key in ["priorityClassName", "tolerations", "affinity"] {
        assert_eq!(pod[key], given[key], "{key}");
    }
}

#[test]
fn pods_are_spread_over_nodes_unless_told_otherwise() {
    let spread = |values: Value| {
        one(&render(&values), "Deployment")["spec"]["template"]["spec"]["topologySpreadConstraints"].clone()
    };
    let constraints = spread(json!({}));
    assert_eq!(constraints[0]["topologyKey"], "kubernetes.io/hostname");
    assert_eq!(constraints[0]["whenUnsatisfiable"], "ScheduleAnyway");
    let zone = json!({"maxSkew": 1, "topologyKey": "zone", "whenUnsatisfiable": "DoNotSchedule"});
    let own = spread(json!({"topologySpreadConstraints": [zone]}));
    assert_eq!(own.as_array().unwrap().len(), 1);
    assert_eq!(own[0]["topologyKey"], "zone");
    assert_eq!(own[0]["labelSelector"], constraints[0]["labelSelector"]);
}

#[test]
fn there_is_a_disruption_budget_for_two_or_more_replicas() {
    let budget = |values: Value| {
        all(&render(&values), "PodDisruptionBudget")
            .first()
            .map(|b| b["spec"].clone())
    };
    assert_eq!(budget(json!({})).unwrap()["maxUnavailable"], 1);
    assert_eq!(budget(json!({"replicaCount": 1})), None);
    assert_eq!(budget(json!({"podDisruptionBudget": {"enabled": false}})), None);
    let kept = budget(json!({"replicaCount": 3, "podDisruptionBudget": {"minAvailable": 0}})).unwrap();
    assert_eq!(
        (&kept["minAvailable"], &kept["maxUnavailable"]),
        (&json!(0), &Value::Null)
    );
}

#[test]
fn a_rollout_starts_the_new_pod_first_unless_there_is_no_election() {
    let strategy =
        |values: Value| one(&render(&values), "Deployment")["spec"]["strategy"]["rollingUpdate"].clone();
    assert_eq!(strategy(json!({})), json!({"maxSurge": 1, "maxUnavailable": 0}));
    let alone = json!({"replicaCount": 1, "operator": {"leaderElection": {"enabled": false}}});
    assert_eq!(strategy(alone), json!({"maxSurge": 0, "maxUnavailable": 1}));
}

#[test]
fn a_given_strategy_replaces_the_default() {
    let in_place = json!({"type": "RollingUpdate", "rollingUpdate": {"maxSurge": 0, "maxUnavailable": 1}});
    for (given, shown) in [
        (json!({"rollingUpdate": in_place["rollingUpdate"]}), in_place),
        (json!({"type": "Recreate"}), json!({"type": "Recreate"})),
    ] {
        for has_election in [true, false] {
            let operator = json!({"leaderElection": {"enabled": has_election}});
            let objects = render(&json!({"replicaCount": 1, "operator": operator, "strategy": given}));
            assert_eq!(one(&objects, "Deployment")["spec"]["strategy"], shown);
        }
    }
}

#[test]
fn an_anti_affinity_does_not_keep_the_helm_test_off_the_operators_nodes() {
    let required = "requiredDuringSchedulingIgnoredDuringExecution";
    let own = json!({"key": "app.kubernetes.io/name", "operator": "Exists"});
    let term = |expressions: Value| json!([{"topologyKey": "zone", "labelSelector": {"matchExpressions": expressions}}]);
    let nodes = json!({"x": []});
    let affinity = json!({"nodeAffinity": nodes, "podAntiAffinity": {required: term(json!([own]))}});
    let objects = render(&json!({"affinity": affinity}));
    assert_eq!(
        one(&objects, "Pod")["spec"]["affinity"],
        json!({"nodeAffinity": nodes})
    );
    let not_test = json!({"key": "app.kubernetes.io/component", "operator": "NotIn", "values": ["selftest"]});
    assert_eq!(
        one(&objects, "Deployment")["spec"]["template"]["spec"]["affinity"],
        json!({"nodeAffinity": nodes, "podAntiAffinity": {required: term(json!([own, not_test]))}})
    );
}

#[test]
fn an_image_is_named_by_version_tag_or_digest() {
    let image = |values: Value| container(&render(&json!({"image": values})))["image"].clone();
    let digest = format!("sha256:{}", "0".repeat(64));
    let name = "ghcr.io/leasewarden/leasewarden";
    assert_eq!(image(json!({})), format!("{name}:{}", env!("CARGO_PKG_VERSION")));
    assert_eq!(image(json!({"tag": "x"})), format!("{name}:x"));
    assert_eq!(image(json!({"digest": digest})), format!("{name}@{digest}"));
    assert_eq!(
        image(json!({"tag": "x", "digest": digest})),
        format!("{name}:x@{digest}")
    );
}

#[test]
fn users_can_add_arguments_volumes_and_labels_with_templates() {
    let values = json!({
        "extraArgs": ["--context={{ .Release.Name }}"], "extraEnv": [{"name": "TZ", "value": "UTC"}],
        "extraVolumes": [{"name": "v", "emptyDir": {}}], "extraVolumeMounts": [{"name": "v", "mountPath": "/v"}],
        "podLabels": {"a": "b"}, "podAnnotations": {"c": "d"}, "deploymentAnnotations": {"e": "f"},
        "extraObjects": [{"apiVersion": "v1", "kind": "ConfigMap", "metadata": {"name": "{{ .Release.Name }}-x"}}],
    });
    let objects = render(&values);
    let deployment = one(&objects, "Deployment");
    let template = &deployment["spec"]["template"];
    assert_eq!(args(&objects).last(), Some(&"--context=lw"));
    assert!(
        container(&objects)["env"]
            .as_array()
            .unwrap()
            .contains(&json!({"name": "TZ", "value": "UTC"}))
    );
    assert_eq!(template["spec"]["volumes"], values["extraVolumes"]);
    assert_eq!(container(&objects)["volumeMounts"], values["extraVolumeMounts"]);
    assert_eq!(template["metadata"]["labels"]["a"], "b");
    assert_eq!(template["metadata"]["annotations"]["c"], "d");
    assert_eq!(deployment["metadata"]["annotations"]["e"], "f");
    assert_eq!(name(one(&objects, "ConfigMap")), "lw-x");
    // A label of the user must not replace one that the Deployment selects by.
    let objects = render(
        &json!({"podLabels": {"app.kubernetes.io/name": "other"}, "commonLabels": {"app.kubernetes.io/instance": "x"}}),
    );
    let deployment = one(&objects, "Deployment");
    for (key, value) in deployment["spec"]["selector"]["matchLabels"].as_object().unwrap() {
        assert_eq!(
            deployment["spec"]["template"]["metadata"]["labels"][key], *value,
            "{key}"
        );
    }
}
