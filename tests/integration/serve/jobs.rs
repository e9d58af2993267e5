//! A limited wait and a minimum hold in a request to lead.

use leasewarden_faultproxy::Match;

use super::*;
use crate::refusals::refuse_once;

/// Longer than a test waits.
const LONG: u64 = 600_000;

async fn ask(server: &Server, mut options: Value) -> Caller {
    options["ttl_ms"] = options.get("ttl_ms").cloned().unwrap_or(LONG.into());
    let request = authorized(server, "lead").header("Leasewarden-Reports", "outcome");
    Caller(request.body(options.to_string()).open().await.unwrap())
}

fn authorized(server: &Server, action: &str) -> Request {
    let request = server.request("POST", &format!("/v1/streams/orders/{action}"));
    request.header("Authorization", "Bearer secret")
}

async fn report(server: &Server, action: &str, body: Value) {
    assert_eq!(
        authorized(server, action)
            .body(body.to_string())
            .send()
            .await
            .status,
        204
    );
}

async fn work(ns: &Namespace) -> Value {
    let lease = ns.lease("orders").await;
    let term = lease["metadata"]["annotations"]["leasewarden.dev/term"].as_str();
    serde_json::from_str::<Value>(term.unwrap()).unwrap()["work"].take()
}

#[tokio::test]
async fn a_job_is_never_refused_because_of_its_previous_run() {
    let ns = Namespace::new("serve-jobs").await;
    let token = ns.folder().join("token");
    std::fs::write(&token, "secret").unwrap();
    let mut open_to_others = Server::command(&ns, &["--listen=:0", "--token-file"]);
    let remote = Server::run(open_to_others.arg(token)).await;
    for server in [&Server::start(&ns, &[]).await, &remote] {
        for _ in 0..10 {
            let mut caller = ask(server, json!({"wait_ms": 0})).await;
            let instance = caller.hears("leading").await["instance"].take();
            report(
                server,
                "outcome",
                json!({"instance": instance, "outcome": "finished"}),
            )
            .await;
        }
        eventually("the lock is released", async || ns.is_free("orders").await).await;
    }
    assert_eq!(work(&ns).await["finished"], 20);
}

#[tokio::test]
async fn a_minimum_hold_follows_a_crash() {
    let ns = Namespace::new("serve-hold").await;
    let server = Server::start(&ns, &[]).await;
    let job = json!({"wait_ms": 0, "min_hold_ms": 3_600_000});
    let mut caller = ask(&server, job.clone()).await;
    let instance = caller.hears("leading").await["instance"].take();
    report(&server, "progress", json!({"instance": instance})).await;
    drop(caller);
    eventually("the lock has a hold", async || {
        work(&ns).await["minimum_hold"] == true
    })
    .await;
    assert_eq!(work(&ns).await["outcome"], "failed");
    assert_eq!(ask(&server, job).await.hears("ended").await["code"], "held");
    server
        .process
        .logs("a client skips orders, because it is held by")
        .await;
}

#[tokio::test]
async fn a_minimum_hold_follows_a_job_whose_reports_were_lost() {
    let ns = Namespace::new("serve-lost").await;
    let server = Server::start(&ns, &[]).await;
    ask(&server, json!({"min_hold_ms": 3_600_000}))
        .await
        .hears("leading")
        .await;
    eventually("the lock has a hold", async || {
        work(&ns).await["minimum_hold"] == true
    })
    .await;
}

#[tokio::test]
async fn a_job_without_an_outcome_does_not_count_as_finished() {
    let ns = Namespace::new("serve-silent").await;
    let server = Server::start(&ns, &[]).await;
    let body = json!({"ttl_ms": LONG, "min_hold_ms": 3_600_000}).to_string();
    let request = authorized(&server, "lead").body(body);
    Caller(request.open().await.unwrap()).hears("leading").await;
    eventually("the lock has a hold", async || {
        work(&ns).await["minimum_hold"] == true
    })
    .await;
    assert_eq!(work(&ns).await["outcome"], "stopped");
}

#[tokio::test]
async fn a_wrong_time_is_named() {
    let ns = Namespace::new("serve-times").await;
    let server = Server::start(&ns, &[]).await;
    for field in ["wait_ms", "min_hold_ms"] {
        for value in [json!(-1), json!(0.5), json!("5s")] {
            let (status, problem) = server
                .call("POST", "/v1/streams/orders/lead", json!({field: value}))
                .await;
            assert!(
                status == 400 && problem["detail"].as_str().unwrap().starts_with(field),
                "{problem}"
            );
        }
    }
    let mut longest = ask(&server, json!({"wait_ms": u64::MAX, "min_hold_ms": u64::MAX})).await;
    longest.hears("leading").await;
}

#[tokio::test]
async fn a_job_that_finishes_despite_a_transfer_keeps_its_minimum_hold() {
    let ns = Namespace::new("serve-unmoved").await;
    let server = Server::start(&ns, &[]).await;
    let job = json!({"wait_ms": 0, "min_hold_ms": 3_600_000});
    let mut caller = ask(&server, job.clone()).await;
    caller.hears("leading").await;
    let mut transfer = ns.command(&["transfer", "orders", "--timeout=1h"]);
    let (transfer, ()) = tokio::join!(output(&mut transfer), async {
        let instance = caller.hears("stopping").await["instance"].take();
        report(
            &server,
            "outcome",
            json!({"instance": instance, "outcome": "finished"}),
        )
        .await;
        drop(caller);
    });
    assert!(
        transfer.stderr.contains("only its minimum hold is left"),
        "{transfer}"
    );
    assert_eq!(ask(&server, job).await.hears("ended").await["code"], "held");
}

#[tokio::test]
async fn a_second_signal_ends_the_server_but_does_not_free_the_lock_of_a_job() {
    let ns = Namespace::new("serve-twice").await;
    let mut server = Server::start(&ns, &[]).await;
    let mut caller = ask(&server, json!({"wait_ms": 0})).await;
    caller.hears("leading").await;
    server.process.signal(Signal::TERM);
    server.process.logs("waiting for the work on orders").await;
    assert!(server.process.ends_after(Signal::INT).await.success());
    assert_eq!(caller.hears("ended").await["code"], "stopping");
    assert!(!ns.is_free("orders").await);
}

mod long {
    use super::*;

    #[tokio::test]
    async fn a_limited_wait_tells_an_outage_from_another_leader() {
        let mut ns = Namespace::new("serve-wait").await;
        let other = Server::start(&ns, &[]).await;
        let mut leader = other.lead("orders", LONG).await;
        leader.hears("leading").await;
        let proxy = ns.behind_proxy();
        let server = Server::start(&ns, &[]).await;
        let mut caller = ask(&server, json!({"wait_ms": 500})).await;
        let ended = caller.hears("ended").await;
        assert_eq!(ended["code"], "held");
        let detail = ended["detail"].as_str().unwrap();
        assert!(
            detail.contains(r#"the lock "orders" within 500.0ms: held by"#),
            "{detail}"
        );
        drop(proxy);
        for wait_ms in [0, 500] {
            let mut caller = ask(&server, json!({"wait_ms": wait_ms, "ttl_ms": 15_000})).await;
            assert_eq!(caller.hears("ended").await["code"], "unknown");
        }
        server
            .process
            .logs("a client skips orders, because of an error")
            .await;
    }

    #[tokio::test]
    async fn a_limited_wait_names_a_refusal_among_closed_connections() {
        let mut ns = Namespace::new("serve-closed").await;
        let proxy = ns.behind_proxy();
        let server = Server::start(&ns, &[]).await;
        refuse_once(&proxy, Match::get(ns.path("orders")), 0);
        let mut caller = ask(&server, json!({"wait_ms": 0, "ttl_ms": 15_000})).await;
        assert_eq!(caller.hears("ended").await["code"], "action-required");
    }
}
