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
