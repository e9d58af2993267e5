//! Outcomes and the watchdog, for programs that send the requests themselves.

use std::time::{Duration, Instant};

use super::*;

const LONG: u64 = 600_000;

impl Server {
    fn announce(&self, action: &str, body: &Value) -> Request {
        self.request("POST", &format!("/v1/streams/orders/{action}"))
            .header("Leasewarden-Reports", "outcome")
            .body(body.to_string())
    }

    /// Returns a caller that leads, and its instance.
    async fn lead_with_reports(&self, options: Value) -> (Caller, Value) {
        let mut caller = Caller(self.announce("lead", &options).open().await.unwrap());
        let instance = caller.hears("leading").await["instance"].take();
        (caller, instance)
    }

    async fn post(&self, action: &str, body: Value) -> Reply {
        let request = self.request("POST", &format!("/v1/streams/orders/{action}"));
        request.body(body.to_string()).send().await
    }

    async fn report(&self, action: &str, body: Value) {
        let reply = self.post(action, body).await;
        assert_eq!(reply.status, 204, "{reply:?}");
    }
}

async fn work(ns: &Namespace) -> Value {
    let lease = ns.lease("orders").await;
    let term = lease["metadata"]["annotations"]["leasewarden.dev/term"].as_str();
    serde_json::from_str::<Value>(term.unwrap()).unwrap()["work"].take()
}

async fn work_after_close(ns: &Namespace, caller: Caller) -> Value {
    drop(caller);
    eventually("the lock is free", async || ns.is_free("orders").await).await;
    work(ns).await
}

#[tokio::test]
async fn a_close_is_a_failure_only_after_an_announcement_and_under_work_that_should_go_on() {
    let ns = Namespace::new("http-outcome").await;
    let server = Server::start(&ns, &[]).await;
    let stopped = json!({"outcome": "stopped"});

    let mut plain = server.lead("orders", LONG).await;
    assert!(plain.hears("leading").await.get("instance").is_none());
    assert!(work_after_close(&ns, plain).await.is_null());

    let (never_began, _) = server.lead_with_reports(json!({"ttl_ms": LONG})).await;
    assert_eq!(work_after_close(&ns, never_began).await, stopped);

    let (crashes, instance) = server.lead_with_reports(json!({"ttl_ms": LONG})).await;
    server.report("progress", json!({"instance": instance})).await;
    let failure = "closed its connection without an outcome";
    let failed = json!({"outcome": "failed", "failures": 1, "failure": failure});
    assert_eq!(work_after_close(&ns, crashes).await, failed);

    let (mut obeys, instance) = server.lead_with_reports(json!({"ttl_ms": LONG})).await;
    server.report("progress", json!({"instance": instance})).await;
    server.process.signal(Signal::TERM);
    obeys.hears("stopping").await;
    let work = work_after_close(&ns, obeys).await;
    assert!(work["outcome"] == "stopped" && work["failures"] == 1, "{work}");
}

#[tokio::test]
async fn a_report_to_the_wrong_one_of_two_servers_is_refused_with_advice() {
    let ns = Namespace::new("http-misdirected").await;
    let start = async |name| Server::run(Server::command(&ns, &[]).env("POD_NAME", name)).await;
    let (right, wrong) = (start("serve_a").await, start("serve_b").await);
    let (_caller, instance) = right.lead_with_reports(json!({"ttl_ms": LONG})).await;
    let refused = wrong.post("progress", json!({"instance": instance})).await;
    assert!(
        refused.status == 421 && refused.body.contains("sessionAffinity"),
        "{refused:?}"
    );
    right.report("progress", json!({"instance": instance})).await;
}

#[tokio::test]
async fn the_outcome_of_a_caller_on_another_machine_does_not_wait_for_the_release() {
    let ns = Namespace::new("http-remote-outcome").await;
    let token = ns.folder().join("token");
    std::fs::write(&token, "s3cret").unwrap();
    let option = format!("--token-file={}", token.display());
    let server = Server::start(&ns, &["--listen=:0", &option]).await;
    let post = |action, body| {
        server
            .announce(action, &body)
            .header("Authorization", "Bearer s3cret")
    };
    let mut caller = Caller(post("lead", json!({"ttl_ms": 3_600_000})).open().await.unwrap());
    let instance = caller.hears("leading").await["instance"].take();
    let reply = post("outcome", json!({"instance": instance, "outcome": "finished"}))
        .send()
        .await;
    assert_eq!(reply.status, 204, "{reply:?}");
    drop(caller);
    eventually("the Lease has the outcome", async || {
        work(&ns).await["outcome"] == "finished"
    })
    .await;
    assert!(ns.is_held("orders").await);
}

#[tokio::test]
async fn a_pause_takes_over_a_minimum_hold_in_which_its_instance_cannot_work_again() {
    let ns = Namespace::new("http-pause").await;
    let server = Server::start(&ns, &[]).await;
    let claim = json!({"instance": "a", "ttl_ms": LONG});
    assert_eq!(server.announce("acquire", &claim).send().await.status, 200);
    server
        .report(
            "end",
            json!({"instance": "a", "outcome": "finished", "hold_ms": LONG}),
        )
        .await;
    for action in ["acquire", "renew"] {
        let reply = server.post(action, claim.clone()).await;
        assert!(
            reply.status == 409 && reply.body.contains("new instance"),
            "{reply:?}"
        );
    }
    assert_eq!(server.post("release", json!({"instance": "a"})).await.status, 204);
    assert_eq!(server.announce("acquire", &claim).send().await.status, 200);
    server
        .report(
            "end",
            json!({"instance": "a", "outcome": "finished", "hold_ms": LONG}),
        )
        .await;
    output(&mut ns.command(&["pause", "orders", "--reason=x"]))
        .await
        .assert(0, "is paused");
}

#[tokio::test]
async fn a_wrong_report_gets_a_clear_error_and_costs_no_lock() {
    let ns = Namespace::new("http-reports").await;
    let server = Server::start(&ns, &[]).await;
    let options = json!({"ttl_ms": LONG, "watchdog_ms": u64::MAX});
    let (caller, instance) = server.lead_with_reports(options).await;
    let failed = |bytes| json!({"instance": instance, "outcome": "failed", "message": "x".repeat(bytes)});
    for (action, body, status, text) in [
        ("lead", json!({"watchdog_ms": 0}), 400, "at least 100ms"),
        ("lead", json!({"watchdog_ms": "60s"}), 400, "watchdog_ms must be"),
        ("lead", json!({"watchdog_ms": -1}), 400, "watchdog_ms must be"),
        ("progress", json!({"instance": "another"}), 409, "does not lead"),
        (
            "outcome",
            json!({"instance": instance, "outcome": "ok"}),
            400,
            "finished",
        ),
        (
            "outcome",
            json!({"instance": instance, "outcome": "finished", "message": "a"}),
            400,
            "only the outcome",
        ),
        ("outcome", failed(20_000), 413, "longer than"),
        (
            "end",
            json!({"instance": instance, "outcome": "finished"}),
            409,
            "may still work",
        ),
        (
            "end",
            json!({"instance": "a", "outcome": "finished", "hold_ms": u64::MAX}),
            400,
            "TTL",
        ),
    ] {
        let reply = server.post(action, body).await;
        assert!(
            reply.status == status && reply.body.contains(text),
            "{action}: {reply:?}"
        );
    }
    let lead = server.request("POST", "/v1/streams/orders/lead");
    let reply = lead.header("Leasewarden-Reports", "yes").send().await;
    assert!(reply.status == 400 && reply.body.contains("must be"), "{reply:?}");

    server
        .report("progress", json!({"instance": instance, "age_ms": u64::MAX}))
        .await;
    server
        .report("progress", json!({"instance": instance, "lag_ms": u64::MAX}))
        .await;
    server.report("outcome", failed(10_000)).await;
    server
        .report("outcome", json!({"instance": instance, "outcome": "finished"}))
        .await;
    assert_eq!(server.get("/is-leader/orders").await.0, 200);
    let work = work_after_close(&ns, caller).await;
    assert_eq!(work["failure"].as_str().unwrap().len(), 256, "{work}");
}

mod long {
    use super::*;

    #[tokio::test]
    async fn a_minimum_hold_that_runs_out_is_a_finished_run() {
        let ns = Namespace::new("http-hold").await;
        let server = Server::start(&ns, &[]).await;
        let acquires = async |instance: &str| {
            let request = server.announce("acquire", &json!({"instance": instance, "ttl_ms": LONG}));
            request.send().await.status == 200
        };
        assert!(acquires("a").await);
        // The hold is also the timeout of the request that saves it.
        let end = json!({"instance": "a", "outcome": "finished", "hold_ms": 6000});
        let ended = Instant::now();
        server.report("end", end).await;
        let at = work(&ns).await["finished_at"].take();
        assert_eq!(
            work(&ns).await,
            json!({"outcome": "finished", "finished": 1, "finished_at": at, "minimum_hold": true})
        );
        assert_eq!(server.get("/is-leader/orders").await.0, 503);

        let status = output(&mut ns.command(&["status"])).await;
        assert!(status.stdout.contains("Idle"), "{status}");

        eventually("the hold runs out", async || acquires("b").await).await;
        assert!(ended.elapsed() >= Duration::from_secs(6));
        assert_eq!(work(&ns).await, json!({"finished": 1, "finished_at": at}));

        let end = json!({"instance": "b", "outcome": "failed", "message": "no\ndisk"});
        server.report("end", end).await;
        assert!(ns.is_free("orders").await);
        assert_eq!(work(&ns).await["failure"], "no\\u000adisk");
    }

    #[tokio::test]
    async fn after_a_stall_the_lock_stays_for_the_promised_time_and_another_replica_goes_first() {
        let ns = Namespace::new("http-stall").await;
        let (server, other) = (Server::start(&ns, &[]).await, Server::start(&ns, &[]).await);
        let asked = Instant::now();
        // The server sends only its latest line, so the watchdog must not elapse before `leading` is out.
        let (mut hangs, _) = server
            .lead_with_reports(json!({"ttl_ms": STEADY_TTL * 1000, "watchdog_ms": 5000}))
            .await;
        let mut standby = other.lead("orders", LONG).await;
        let mut promised = Duration::ZERO;
        let lines = async {
            loop {
                let line = hangs.next().await.unwrap();
                let Some((sent, valid)) = line["sent_ms"].as_u64().zip(line["valid_ms"].as_u64()) else {
                    break line;
                };
                promised = promised.max(Duration::from_millis(sent + valid));
            }
        };
        let end = within("the leadership ends", lines).await;
        assert_eq!((&end["code"], &end["status"]), (&json!("stalled"), &json!(409)));
        // As a client does whose main thread hangs.
        drop(hangs);
        let _again = server.lead("orders", 15_000).await;
        within("the standby leads", standby.hears("leading")).await;
        assert!(asked.elapsed() >= promised);
    }
}
