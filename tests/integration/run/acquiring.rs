//! How `leasewarden run` gets its lock or gives up, and where `verify` finds that lock.

use super::*;

#[tokio::test]
async fn the_shortest_wait_still_tries_and_a_held_lock_is_only_logged() {
    let place = Place::new("run-one-try").await;
    let waits = ["--wait=0s", "--wait=1ms", "--no-wait"];
    for wait in waits {
        assert_eq!(place.script(&[wait], "exit 3").code().await, Some(3), "{wait}");
    }
    granted(&place.ns.locks(), "orders", "other", secs(600)).await;
    for wait in waits {
        let mut run = place.start(&[wait, "-E0", "--log=off", "--", "false"]);
        assert_eq!((run.code().await, &*run.stderr()), (Some(0), ""), "{wait}");
        let mut run = place.start(&[wait, "--", "false"]);
        assert_eq!(run.code().await, Some(75));
        assert!(
            run.stderr()
                .contains("did not run the command: orders is held by other")
        );
        assert_eq!(
            run.stderr().contains("--wait 1ms has run out"),
            wait == "--wait=1ms"
        );
    }
}

#[tokio::test]
async fn a_holder_whose_clock_is_late_still_holds_the_lock() {
    let place = Place::new("run-late-clock").await;
    let spec = json!({"holderIdentity": "late", "leaseDurationSeconds": 600, "renewTime": "2020-01-01T00:00:00.000000Z"});
    place.ns.create("orders", json!({}), spec).await;
    assert_eq!(place.script(&["--wait=0s"], "true").code().await, Some(75));
}

#[tokio::test]
async fn signals_for_the_command_leave_a_standby_alone() {
    let place = Place::new("run-standby-signals").await;
    let locks = place.ns.locks();
    granted(&locks, "orders", "other", secs(600)).await;
    let mut run = place.start(&["--", "true"]);
    run.logs("standing by").await;
    for signal in [
        Signal::USR1,
        Signal::ALARM,
        Signal::TSTP,
        Signal::TTIN,
        Signal::TERM,
    ] {
        run.signal(signal);
    }
    assert_eq!(run.code().await, Some(143));
}

#[tokio::test]
async fn sigterm_ends_the_wait_for_a_credential_plugin() {
    let mut place = Place::new("run-login").await;
    let mut config: serde_json::Value =
        serde_saphyr::from_str(&std::fs::read_to_string(&place.ns.kubeconfig).unwrap()).unwrap();
    config["users"][0]["user"] = json!({"exec": {
        "apiVersion": "client.authentication.k8s.io/v1", "interactiveMode": "Never",
        "command": "sh", "args": ["-c", "echo > login; while [ -e login ]; do sleep 0.05; done"],
    }});
    place.write("kubeconfig", &config.to_string());
    place.ns.kubeconfig = place.ns.folder().join("kubeconfig");
    let mut run = place.start(&["--", "true"]);
    place.written("login", 1).await;
    run.signal(Signal::TERM);
    assert_eq!(run.code().await, Some(143));
}

#[tokio::test]
async fn verify_finds_the_lock_of_run_and_nothing_else_is_redirected() {
    let (place, prod) = (Place::new("run-verify").await, Namespace::new("run-prod").await);
    let mut config: serde_json::Value =
        serde_saphyr::from_str(&std::fs::read_to_string(&place.ns.kubeconfig).unwrap()).unwrap();
    config["contexts"][0]["name"] = json!("not-current");
    place.write("prod", &config.to_string());
    let script = r#"cd /
        "$0" verify "$LEASEWARDEN_STREAM" "$LEASEWARDEN_TOKEN" || exit 11
        "$0" verify -n "$LEASEWARDEN_NAMESPACE" orders "$LEASEWARDEN_TOKEN" && exit 12
        "$0" verify other 1 2>&1 | grep shop && exit 13
        "$0" run orders --no-wait -- sh -c '"$0" verify orders "$LEASEWARDEN_TOKEN"' "$0""#;
    let options = [
        "-n",
        prod.name(),
        "--name-prefix=shop",
        "--kubeconfig=prod",
        "--context=not-current",
    ];
    let command = ["--", "sh", "-c", script, env!("CARGO_BIN_EXE_leasewarden")];
    assert_eq!(place.start(&[options, command].concat()).code().await, Some(0));
    assert!(
        place.ns.is_free("orders").await,
        "the nested run has used its usual Lease"
    );
}

mod long {
    use super::*;

    #[tokio::test]
    async fn a_holder_that_has_expired_is_no_reason_to_skip_the_job() {
        let mut place = Place::new("run-expired").await;
        granted_at_last(&place.ns.locks(), "orders", "old", secs(1)).await;
        let proxy = place.ns.behind_proxy();
        let full = Canned::plain(StatusCode::INTERNAL_SERVER_ERROR, "database space exceeded");
        proxy.rule(Match::put("/leases/"), Fault::Respond(full));
        tokio::time::sleep(Duration::from_secs(10)).await; // until the server's clock proves the expiry
        let mut run = place.start(&["--wait=0s", "-E0", "--log=off", "--", "true"]);
        assert_eq!(run.code().await, Some(69));
        let said = run.stderr();
        assert!(said.contains("database space exceeded"), "{said}");
    }

    #[tokio::test]
    async fn with_restart_it_outlasts_a_store_that_refuses_but_obeys_wait() {
        let mut place = Place::new("run-outlasts").await;
        let proxy = place.ns.behind_proxy();
        let refusal = proxy.rule(
            Match::any(),
            Fault::Respond(Canned::status(StatusCode::FORBIDDEN, "Forbidden")),
        );
        let run = place.start(&["--restart", "--ttl=2s", "--", "sh", "-c", "echo > ran"]);
        let mut limited = place.script(&["--restart", "--ttl=1s", "--wait=3s"], "true");
        assert_eq!(limited.code().await, Some(69));
        eventually("it logs twice", async || {
            run.stderr().matches("still cannot lead").count() >= 2
        })
        .await;
        refusal.remove();
        place.written("ran", 1).await;
    }
}
