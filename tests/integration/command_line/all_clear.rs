//! No subcommand reports that all is well when it is not, and `doctor` raises no false alarm.

use serde_json::json;

use super::*;

async fn doctor(place: &Place, args: &[&str], code: i32, says: &str) {
    let _missing = place.without_operator();
    let printed = place.run(&[&["doctor", "--ttl=1h"], args].concat()).await;
    assert!(
        printed.code() == Some(code) && printed.stdout.contains(says),
        "{says}: {printed:?}"
    );
}

#[tokio::test]
async fn a_missing_namespace_is_reported() {
    let place = Place::new("no-namespace").await;
    doctor(&place, &["-nprodd"], 1, "fix   there is no namespace prodd").await;
    for (line, code) in [
        ("status", 1),
        ("status -ojson", 1),
        ("status orders", 1),
        ("history orders", 1),
        ("who orders", 1),
        ("verify orders 1", 1),
        ("wait orders --for=free", 2),
        ("wait orders --for=state=NoLeader", 2),
        ("wait orders --for=held --timeout=0s", 1),
        ("release orders --yes", 1),
    ] {
        let args: Vec<_> = line.split(' ').chain(["-nprodd"]).collect();
        let printed = place.run(&args).await;
        assert!(
            printed.code() == Some(code) && printed.stderr.contains("there is no namespace prodd"),
            "{line}: {printed:?}"
        );
    }
    let resumed = place.run(&["resume", "orders", "-nprodd"]).await;
    assert!(
        resumed.code() == Some(1) && resumed.stderr.contains("namespace"),
        "{resumed:?}"
    );
    let forbidden = Canned::status(StatusCode::FORBIDDEN, "Forbidden");
    let _rule = place
        .proxy
        .rule(Match::get("/api/v1/namespaces/"), Fault::Respond(forbidden));
    doctor(&place, &["-nprodd"], 1, "\"prodd\" not found").await;
}

#[tokio::test]
async fn doctor_fails_if_its_requests_do() {
    let place = Place::new("doctor-errors").await;
    for (path, says) in [
        ("/leases", "fix   5 of 5 requests"),
        ("/selfsubject", "fix   cannot check the permissions"),
    ] {
        let error = Canned::status(StatusCode::INTERNAL_SERVER_ERROR, "InternalError");
        let rule = place.proxy.rule(Match::any().path(path), Fault::Respond(error));
        doctor(&place, &[], 1, says).await;
        rule.remove();
    }
}

#[tokio::test]
async fn doctor_finds_a_lock_that_never_expires() {
    let place = Place::new("doctor-stuck").await;
    let locks = place.ns.locks();
    granted(&locks, "orders", "dead", secs(600)).await;
    granted(&locks, "weekly", "a", secs(6 * 86_400)).await;
    granted(&locks, "released", "a", leasewarden::Ttl::MAX).await;
    release(&locks, "released", "a").await;
    doctor(&place, &[], 0, "hint  a holds the Lease weekly").await;
    let spec = json!({"leaseDurationSeconds": i32::MAX});
    place.ns.patch("orders", json!({"spec": spec})).await;
    for args in [&[][..], &["orders"]] {
        doctor(&place, args, 1, "fix   dead holds the Lease orders").await;
    }
}

#[tokio::test]
async fn doctor_names_a_misspelt_stream_and_fails_for_a_lost_lock() {
    let place = Place::new("doctor-no-leader").await;
    let locks = place.ns.locks();
    granted(&locks, "orders", "a", secs(600)).await;
    release(&locks, "orders", "a").await;
    doctor(&place, &["orders"], 0, "ok    orders: Idle").await;
    for says in ["hint  there is no stream \"ordres\"", "Did you mean \"orders\"?"] {
        doctor(&place, &["ordres"], 0, says).await;
    }
    granted(&locks, "orders", "dead", secs(600)).await;
    let _later = place.proxy.rule(Match::any(), Fault::ShiftDate(900));
    for args in [&[][..], &["orders"]] {
        doctor(&place, args, 1, "fix   orders: NoLeader").await;
    }
}

#[tokio::test]
async fn the_minimum_hold_of_a_weekly_job_is_no_problem() {
    let place = Place::new("doctor-weekly").await;
    let job = ["run", "weekly", "--no-wait", "--min-hold=84h", "--", "true"];
    place.run(&job).await.success();
    let status = place.run(&["status", "weekly", "-ojson"]).await.stdout;
    assert!(
        status.contains("UpToDate") && !status.contains("TTLTooLong"),
        "{status}"
    );
    let report = place.run(&["doctor", "weekly", "--ttl=1h"]).await.stdout;
    let mut about_it = report.lines().filter(|line| line.contains(" weekly"));
    assert!(
        report.contains("ok    weekly: Idle") && about_it.all(|line| line.starts_with("ok")),
        "{report}"
    );
}

#[tokio::test]
async fn doctor_accepts_a_role_that_lists_leases_by_name() {
    let place = Place::new("doctor-names").await;
    let user = place.ns.user("named", &["delete"]).await;
    let role = json!({
        "apiVersion": "rbac.authorization.k8s.io/v1", "kind": "Role", "metadata": {"name": "named", "namespace": place.ns.name()},
        "rules": [{
            "apiGroups": ["coordination.k8s.io"], "resources": ["leases"], "resourceNames": ["orders"],
            "verbs": ["get", "update", "list", "watch"],
        }],
    });
    ControlPlane::shared()
        .await
        .apply_yaml(&role.to_string())
        .await
        .unwrap();
    let locks = place.ns.locks_with(user);
    eventually("the Role is in force", || async {
        leasewarden::LockService::lock_state(&locks, &stream("orders"))
            .await
            .ok()
    })
    .await;
    doctor(
        &place,
        &["--as=named"],
        1,
        "the Lease orders, which does not exist",
    )
    .await;
    place.ns.create("orders", json!({}), json!({})).await;
    doctor(&place, &["--as=named"], 0, "ok    all permissions").await;
    doctor(&place, &["--as=named", "orders"], 0, "ok    all permissions").await;
    doctor(&place, &["--as=named", "payments"], 1, "missing permission: get,").await;
}

#[tokio::test]
async fn a_watch_lists_again_after_an_error_event() {
    let place = Place::new("watch-error").await;
    let event = json!({"type": "ERROR", "object": {
        "apiVersion": "v1", "kind": "Status", "status": "Failure", "code": 500, "reason": "InternalError", "message": "broken",
    }});
    let reply = Canned::plain(StatusCode::OK, &format!("{event}\n"));
    let broken = place.proxy.rule(Match::watch("/leases"), Fault::Respond(reply));
    let mut watch = place.start(&["status", "--watch", "-oname"]);
    broken.wait_fired(1, LIMIT).await.unwrap();
    granted(&place.ns.locks(), "orders", "a", secs(600)).await;
    assert_eq!(watch.line().await, "lease.coordination.k8s.io/orders");
}

#[tokio::test]
async fn a_wait_that_runs_out_names_the_stream_and_the_limit() {
    let place = Place::new("wait-limit").await;
    let printed = place
        .run(&["wait", "orders", "--for=working", "--timeout=0s"])
        .await;
    assert!(printed.stderr.contains("gave up after 0s"), "{printed}");
    printed.assert(1, "for orders, raise --timeout");
}
