//! `leasewarden doctor`.

use serde_json::json;

use super::*;

/// So long that even a busy machine answers quickly enough.
const TTL: &str = "1h";

#[tokio::test]
async fn a_healthy_cluster_needs_no_fix() {
    let place = Place::new("doctor").await;
    let _missing = place.without_operator();
    let printed = place.run(&["doctor", "--ttl", TTL]).await;
    assert_eq!(
        (printed.code(), printed.stderr.as_str()),
        (Some(0), ""),
        "{printed:?}"
    );
    for line in [
        "ok    all permissions",
        "ok    no webhook",
        "hint  the operator is not installed",
    ] {
        assert!(printed.stdout.contains(line), "{line}: {printed:?}");
    }
}

#[tokio::test]
async fn each_problem_is_reported_with_its_solution() {
    let place = Place::new("doctor-problems").await;
    let user = format!("worker-of-{}", place.ns.name());
    place.ns.user(&user, &["get", "update"]).await;
    let webhook = json!({
        "kind": "ValidatingWebhookConfigurationList", "apiVersion": "admissionregistration.k8s.io/v1", "metadata": {},
        "items": [{"metadata": {"name": "w"}, "webhooks": [{
            "name": "check.example.com", "failurePolicy": "Fail", "sideEffects": "None", "admissionReviewVersions": ["v1"],
            "namespaceSelector": {}, "clientConfig": {},
            "rules": [{"apiGroups": ["*"], "apiVersions": ["*"], "resources": ["*"], "operations": ["UPDATE"]}],
        }]}],
    });
    let _late = place.proxy.rule(Match::any(), Fault::ShiftDate(-600));
    let reply = Canned::plain(StatusCode::OK, &webhook.to_string());
    let _webhook = place.proxy.rule(
        Match::get("/validatingwebhookconfigurations"),
        Fault::Respond(reply),
    );
    let printed = place.run(&["doctor", "--ttl", TTL, "--as", &user]).await;
    assert_eq!(printed.code(), Some(1), "{printed:?}");
    for line in [
        "hint  the clock of this machine is ",
        "fix   missing permission: create, list, watch leases.coordination.k8s.io in namespace ",
        "fix   the validating webhook check.example.com is called for each renewal. While it is down, ",
    ] {
        assert!(printed.stdout.contains(line), "{line}: {printed:?}");
    }
}

#[tokio::test]
async fn the_admin_of_a_namespace_gets_one_line_about_the_cluster_and_the_ttl_of_the_stream() {
    let place = Place::new("doctor-admin").await;
    install_crd(&place.ns.client).await;
    let locks = place.ns.locks();
    granted(&locks, "orders", "a", secs(7200)).await;
    let _forbidden = ["/apis/coordination.k8s.io/v1/leases", "webhookconfigurations"].map(|path| {
        let refusal = Canned::status(StatusCode::FORBIDDEN, "Forbidden");
        place.proxy.rule(Match::get(path), Fault::Respond(refusal))
    });
    let judges = async |arguments: &[&str], seconds| {
        let printed = place.run(arguments).await;
        assert!(!printed.stdout.contains("permission:"), "{printed}");
        let report = printed.assert(0, &format!("fast enough for a TTL of {}\n", secs(seconds)));
        assert!(
            report.ends_with("hint  only a cluster administrator can check the operator and webhooks\n"),
            "{report}"
        );
    };
    judges(&["doctor", "orders"], 7200).await;
    judges(&["doctor", "orders", "--ttl=1h"], 3600).await;
    release(&locks, "orders", "a").await;
    judges(&["doctor", "orders"], 7200).await;
}

#[tokio::test]
async fn a_policy_that_refuses_leases_is_found_by_a_dry_run() {
    let place = Place::new("doctor-policy").await;
    granted(&place.ns.locks(), "orders", "a", secs(7200)).await;
    let before = place.ns.lease("orders").await;
    for arguments in [
        &["doctor", "--ttl", TTL, "orders"],
        &["doctor", "--ttl", TTL, "new"],
    ] {
        place.run(arguments).await.assert(0, "ok    all permissions");
    }
    assert_eq!(place.ns.lease("orders").await, before);
    assert_eq!(place.ns.lease_if_any("new").await, None);

    let (name, version) = (place.ns.name(), "admissionregistration.k8s.io/v1");
    let rule = json!({
        "apiGroups": ["coordination.k8s.io"], "apiVersions": ["*"], "resources": ["leases"], "operations": ["CREATE", "UPDATE"],
    });
    let here = json!({"matchLabels": {"kubernetes.io/metadata.name": name}});
    let objects = json!({"apiVersion": "v1", "kind": "List", "items": [
        {
            "apiVersion": version, "kind": "ValidatingAdmissionPolicy", "metadata": {"name": name},
            "spec": {
                "matchConstraints": {"resourceRules": [rule], "namespaceSelector": here},
                "validations": [{"expression": "false", "message": "this namespace is frozen"}],
            },
        },
        {
            "apiVersion": version, "kind": "ValidatingAdmissionPolicyBinding", "metadata": {"name": name},
            "spec": {"policyName": name, "validationActions": ["Deny"]},
        },
    ]});
    let plane = ControlPlane::shared().await;
    plane.apply_yaml(&objects.to_string()).await.unwrap();
    for stream in [&[][..], &["orders"], &["new"]] {
        eventually("doctor names the policy", async || {
            let printed = place.run(&[&["doctor", "--ttl", TTL], stream].concat()).await;
            let is_named = printed.code() == Some(1) && printed.stdout.contains("this namespace is frozen");
            is_named.then_some(()).ok_or(printed)
        })
        .await;
    }
    // Unlike the other objects, these would outlive the namespace.
    let delete = [
        "delete",
        "validatingadmissionpolicy,validatingadmissionpolicybinding",
        name,
    ];
    output(&mut leasewarden_harness::kubectl(plane, &delete))
        .await
        .success();
}

#[tokio::test]
async fn an_unreachable_cluster_is_a_finding() {
    let place = Place::new("doctor-unreachable").await;
    place.proxy.cut_all();
    let printed = place.run(&["doctor"]).await;
    assert_eq!(printed.code(), Some(1), "{printed:?}");
    assert!(
        printed.stdout.starts_with("fix   http://127.0.0.1:"),
        "{printed:?}"
    );
    assert!(
        printed.stdout.contains("Does `kubectl get leases` work?"),
        "{printed:?}"
    );
}

#[cfg(unix)]
#[tokio::test]
async fn a_store_that_does_not_run_gets_a_fix() {
    let folder = tempfile::tempdir().unwrap();
    let redis = format!("redis+unix://{}/redis.sock", folder.path().display());
    let mut doctor = leasewarden_harness::leasewarden(&["doctor", "--store", &redis]);
    output(&mut doctor).await.assert(1, "Check that the store runs");
}
