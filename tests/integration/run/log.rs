//! The debug log shows why a lock is not taken.

use super::*;

#[tokio::test]
async fn the_debug_log_has_each_request_and_the_cause_of_each_wait_but_no_credentials() {
    let place = Place::new("run-log").await;
    let locks = place.ns.locks();
    granted(&locks, "orders", "other", secs(3600)).await;
    let mut run = place.script(&["--ttl=1h", "--log=trace", "--log-format=json"], "true");
    run.logs("waiting, because the lock is held").await;
    release(&locks, "orders", "other").await;
    assert_eq!(run.code().await, Some(0));

    let events = run.events();
    let has = |(subject, operation, result): (&str, &str, &str)| {
        events.iter().any(|line| {
            line[subject] == "orders"
                && line["operation"] == operation
                && line["duration_ms"].is_u64()
                && line["result"].as_str().unwrap().starts_with(result)
        })
    };
    for request in [
        ("stream", "acquire", "held by other"),
        ("stream", "acquire", "ok"),
        ("stream", "release", "ok"),
        ("lease", "GET", "200"),
        ("lease", "PUT", "200"),
    ] {
        assert!(has(request), "{request:?}: {}", run.stderr());
    }
    // The test's user has a client key. The last one is the beginning of that in a kubeconfig.
    for secret in ["PRIVATE KEY", "Bearer", "LS0tLS1CRUdJTi"] {
        assert!(!run.stderr().contains(secret), "{secret}");
    }
}

#[tokio::test]
async fn a_slow_write_is_logged_even_before_the_lease_exists() {
    let mut place = Place::new("run-log-create").await;
    let proxy = place.ns.behind_proxy();
    let webhook = proxy.rule(Match::post("/leases"), Fault::Hold);
    let mut run = place.script(&["--ttl=1h"], "true");
    run.logs("the API server has not answered for 2s").await;
    webhook.release();
    assert_eq!(run.code().await, Some(0));
}

#[tokio::test]
async fn the_debug_log_says_why_the_lock_of_a_deleted_lease_is_not_taken() {
    let place = Place::new("run-log-deleted").await;
    granted(&place.ns.locks(), "orders", "other", secs(3600)).await;
    let run = place.script(&["--log=debug"], "true");
    run.logs("waiting, because the lock is held").await;
    place.ns.delete("orders").await;
    run.logs(
        "the Lease was deleted while its holder may still work, so the lock counts as held by other until",
    )
    .await;
}

#[tokio::test]
async fn the_debug_log_says_how_long_a_stalled_command_waits() {
    let place = Place::new("run-log-stalled").await;
    let run = place.script(&["--log=debug", "--restart", "--watchdog=1s"], "exec sleep 600");
    run.logs("waiting, because --restart backs off for").await;
    run.logs("other replicas get a head start of 5.0s").await;
}

mod long {
    use super::*;

    #[tokio::test]
    async fn the_debug_log_shows_no_success_for_a_reply_whose_body_does_not_arrive() {
        let mut place = Place::new("run-log-body").await;
        granted(&place.ns.locks(), "orders", "other", secs(3600)).await;
        let proxy = place.ns.behind_proxy();
        proxy.rule(Match::any(), Fault::SlowBody(Duration::from_secs(3600)));
        let run = place.script(&["--ttl=4s", "--log=debug", "--log-format=json"], "true");
        run.logs("cannot lead yet").await;
        let events = run.events();
        let request = events.iter().find(|line| line["operation"] == "GET");
        assert_ne!(request.unwrap()["result"], "200 OK", "{}", run.stderr());
    }
}
