//! The routes on paused time, without a socket.

mod client;
mod combinations;
mod jobs;
mod sessions;
mod stopping;

use std::sync::Arc;

use axum::{
    body::{Body, BodyDataStream},
    extract::Request,
};
use futures_util::StreamExt;
use serde_json::{Value, json};
use tokio::time::{Instant, sleep, sleep_until, timeout};
use tower::ServiceExt;

use super::{app::App, guard::Guard, routes::routes, work::Reports};
use crate::{
    LeaderElector, LockService,
    election::Permissions,
    election::simulation::{Fault, Outage, Store, assert_took, secs, seeded_locks},
    lock::{Backend, InMemoryLockService, Operation},
    program::readiness::Readiness,
};

#[derive(Clone)]
struct Server {
    app: Arc<App>,
    routes: axum::Router,
}

/// The JSON of a reply, line by line. Dropping it closes the connection.
struct Reply(BodyDataStream);

impl Server {
    fn new(locks: impl LockService + 'static) -> Self {
        Self::for_clients(locks, true)
    }

    fn for_clients(locks: impl LockService + 'static, are_local: bool) -> Self {
        let app = Arc::new(App::new(Arc::new(locks), are_local, Permissions::default()));
        let routes = routes(&app, Guard::new(None).unwrap(), Readiness::default()).all;
        Self { app, routes }
    }

    async fn send(&self, request: http::request::Builder, body: Value) -> Reply {
        let reply = self
            .routes
            .clone()
            .oneshot(request.body(Body::from(body.to_string())).unwrap());
        Reply(reply.await.unwrap().into_body().into_data_stream())
    }

    async fn post(&self, action: &str, body: Value) -> Reply {
        let request = Request::post(format!("/v1/streams/orders/{action}"));
        self.send(request.header(Reports::HEADER, "outcome"), body).await
    }
}

impl Reply {
    async fn next(&mut self) -> Value {
        let line = timeout(secs(3.0), self.0.next())
            .await
            .expect("each line comes well within 5 s");
        serde_json::from_slice(&line.unwrap().unwrap()).unwrap()
    }

    /// Skips lines until this event. Returns its line, and until when the lines before it have promised the lock.
    async fn hears(&mut self, event: &str) -> (Value, Instant) {
        let mut promised = Instant::now();
        let limit = Instant::now() + secs(3600.0);
        loop {
            let line = self.next().await;
            if line["event"] == event {
                return (line, promised);
            }
            assert!(Instant::now() < limit, "no {event}");
            promised = promised.max(valid_until(&line));
        }
    }
}

fn valid_until(line: &Value) -> Instant {
    Instant::now() + secs(line["valid_ms"].as_f64().unwrap_or(0.0) / 1000.0)
}

#[tokio::test(start_paused = true)]
async fn each_line_comes_well_within_five_seconds_whatever_the_ttl() {
    for ttl in [15_000, 600_000, 86_400_000] {
        let server = Server::new(Store::new());
        let mut clients = Vec::new();
        for event in ["leading", "waiting"] {
            let mut client = server.post("lead", json!({"ttl_ms": ttl})).await;
            client.hears(event).await;
            for _ in 0..200 {
                assert_eq!(client.next().await["event"], event, "TTL {ttl}");
            }
            clients.push(client);
        }
    }
}

fn pause(locks: InMemoryLockService) -> tokio::task::JoinHandle<Instant> {
    tokio::spawn(async move {
        LeaderElector::new(locks)
            .pause("orders", "why", None, secs(3000.0))
            .await
            .unwrap();
        Instant::now()
    })
}

#[tokio::test(start_paused = true)]
async fn a_service_that_ignores_a_stop_keeps_its_lock_and_reports_a_problem() {
    for is_shutdown in [false, true] {
        let locks = seeded_locks();
        let server = Server::new(locks.clone());
        let service = server.hold("orders", client::Work::Service).await;
        let stop = async {
            if is_shutdown {
                assert!(server.terminate(0.0).await.1);
            } else {
                pause(locks.clone()).await.unwrap();
            }
            Instant::now()
        };
        let problems = async {
            for (wait, has_problem) in [(14.0, false), (12.0, true), (600.0, true)] {
                sleep(secs(wait)).await;
                let record = locks.record_with_work(&"orders".parse().unwrap()).await;
                assert_eq!(record.unwrap().unwrap().1.problem.is_some(), has_problem);
            }
        };
        let (run, stopped) = tokio::join!(service.work_until(problems, client::Manner::Ignores), stop);
        assert_eq!(run.heard, "stopping, finished");
        assert!((run.ended..run.ended + secs(0.5)).contains(&stopped));
    }
}

#[tokio::test(start_paused = true)]
async fn a_drain_that_shows_progress_may_take_longer_than_a_ttl() {
    let locks = seeded_locks();
    let server = Server::new(locks.clone());
    let mut client = server.post("lead", json!({"watchdog_ms": 30_000})).await;
    let instance = client.hears("leading").await.0["instance"].take();
    let paused = pause(locks);
    client.hears("stopping").await;
    for _ in 0..200 {
        server.post("progress", json!({"instance": instance})).await;
        assert_eq!(client.next().await["event"], "stopping");
    }
    assert!(!paused.is_finished());
    drop(client);
    paused.await.unwrap();
}

#[tokio::test(start_paused = true)]
async fn after_a_stall_the_lock_stays_for_the_promised_time_and_other_replicas_get_a_head_start() {
    let store = Store::new();
    let server = Server::new(store.clone());
    let mut hangs = server.post("lead", json!({"watchdog_ms": 8000})).await;
    let (end, promised) = hangs.hears("ended").await;
    assert_eq!(end["code"], "stalled");
    sleep_until(promised - secs(1.0)).await;
    server.post("lead", json!({})).await.hears("leading").await;
    assert_took(promised, 5.0);
}

#[tokio::test(start_paused = true)]
async fn a_caller_that_renews_by_itself_recovers_after_a_minute() {
    for action in ["renew", "acquire"] {
        let store = Store::new();
        let claim = json!({"instance": "a"});
        let server = Server::new(store.clone());
        server.post("acquire", claim.clone()).await;
        for seconds in (5..=70).step_by(5) {
            sleep(secs(5.0)).await;
            server
                .send(
                    Request::post(format!("/v1/streams/orders/{action}")),
                    claim.clone(),
                )
                .await;
            let (operation, report) = store.state().reports.pop().unwrap();
            assert_eq!(
                (operation == Operation::Renew, report.has_recovered),
                (action == "renew", seconds >= 60)
            );
        }
    }
}

#[tokio::test(start_paused = true)]
async fn the_leader_is_remembered_for_fifteen_seconds_of_an_outage() {
    let store = Store::new();
    let server = Server::new(store.clone());
    let ask = async || {
        server
            .send(Request::get("/leader/orders"), json!({}))
            .await
            .next()
            .await
    };
    server.post("acquire", json!({"instance": "a"})).await;
    assert_eq!(ask().await["age_ms"], 0);
    store.state().reads_hang = true;
    sleep(secs(14.5)).await;
    assert_eq!(ask().await, json!({"leader": "a", "token": 1, "age_ms": 15_300}));
    assert_eq!(ask().await["code"], "unknown");
}

#[tokio::test(start_paused = true)]
async fn a_waiting_client_hears_why_the_store_fails_until_it_answers() {
    let store = Store::new();
    let _leader = store.elector(3600).lead("orders").await.unwrap();
    store.fail(Outage::Fails, 9.0);
    let mut client = Server::new(store.clone()).post("lead", json!({})).await;
    let mut lines = Vec::new();
    for _ in 0..8 {
        lines.push(client.next().await);
    }
    lines.dedup();
    let plain = json!({"event": "waiting"});
    assert_eq!(
        lines,
        [plain.clone(), json!({"event": "waiting", "detail": "503"}), plain]
    );
}

#[tokio::test(start_paused = true)]
async fn a_busy_server_takes_the_reports_of_a_holder() {
    let store = Store::new();
    let server = Server::new(store.clone());
    let holder = server.hold("orders", client::Work::Lock).await;
    store.state().reads_hang = true;
    let get = |path| server.send(Request::get(path), json!({}));
    let reads = futures_util::future::join_all((0..256).map(|_| get("/v1/streams/orders")));
    let reports = async {
        sleep(secs(0.1)).await;
        assert_eq!(get("/v1/streams/orders").await.next().await["code"], "busy");
        assert_eq!(get("/is-leader/orders").await.next().await["token"], 1);
        holder.work(0.1, client::Manner::Obeys).await
    };
    tokio::select! {
        _ = reads => panic!("the reads must hang"),
        run = reports => assert_eq!(run.heard, "finished"),
    }
}

#[tokio::test(start_paused = true)]
async fn an_unknown_kind_is_refused() {
    let request = Request::post("/v1/streams/orders/lead").header("Leasewarden-Kind", "migration");
    let problem = Server::new(Store::new())
        .send(request, json!({}))
        .await
        .next()
        .await;
    assert_eq!(
        problem["detail"],
        r#"the header Leasewarden-Kind must be "service" or "job" or "lock" or "nested""#
    );
}

mod long {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn a_client_survives_what_the_docs_say() {
        for (ttl, fault) in Fault::documented("`serve`").repeat(20) {
            let store = Store::new();
            let mut client = Server::new(store.clone())
                .post("lead", json!({"ttl_ms": ttl * 1000}))
                .await;
            let mut until = valid_until(&client.hears("leading").await.0);
            fault.begin(&store);
            let began = Instant::now();
            while began.elapsed().as_secs() < ttl * 2 {
                let line = client.next().await;
                // A client stops unless the next line comes before the grant of this one ends.
                assert!(
                    line["event"] == "leading" && Instant::now() < until,
                    "TTL {ttl}: {fault:?}"
                );
                until = valid_until(&line);
            }
        }
    }
}
