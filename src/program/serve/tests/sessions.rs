//! Plain locks with a session.

use super::*;
use crate::{
    election::WorkKind,
    lock::Outcome::{Failed, Finished, Stopped},
    program::serve::session,
    support::mutex::lock,
};

const NAME: &str = "0123456789abcdef";

impl Server {
    async fn open(&self, name: &str, kind: &str, body: Value) -> Reply {
        let request = Request::post("/v1/streams/orders/lead")
            .header(Reports::HEADER, "outcome")
            .header(WorkKind::HEADER, kind)
            .header(session::HEADER, name);
        self.send(request, body).await
    }

    async fn end(&self, mut reply: Reply, instance: &Value, outcome: &str) {
        let body = json!({"instance": instance, "outcome": outcome});
        assert!(self.post("outcome", body).await.0.next().await.is_none());
        assert!(reply.0.next().await.is_none());
    }
}

#[tokio::test(start_paused = true)]
async fn locks_in_a_row_take_two_requests_each_and_wait_only_for_the_store() {
    for (are_local, options) in [(true, json!({})), (false, json!({"wait_ms": 0}))] {
        let store = Store::new();
        store.state().latency = secs(0.002);
        let server = Server::for_clients(store.clone(), are_local);
        let began = Instant::now();
        for turn in 0..100 {
            let mut reply = server
                .open(&format!("{NAME}{turn}"), "lock", options.clone())
                .await;
            let line = reply.next().await;
            assert_eq!(
                (&line["event"], &line["session"]),
                (&json!("leading"), &json!(true))
            );
            server.end(reply, &line["instance"], "finished").await;
        }
        assert!(began.elapsed() <= secs(0.4), "{:?}", began.elapsed());
        sleep(secs(1.0)).await;
        assert_eq!(
            (store.end(), store.state().requests),
            ((Some(Finished), None), 200)
        );
        assert!(
            server.app.leads().is_empty()
                && !lock(&server.app.sessions).give_up(("orders".parse().unwrap(), format!("{NAME}99")))
        );
    }
}

#[tokio::test(start_paused = true)]
async fn a_close_after_the_grant_is_a_crash_unless_the_client_has_given_up() {
    for (gives_up, outcome) in [(false, Failed), (true, Stopped)] {
        let store = Store::new();
        let server = Server::new(store.clone());
        let mut reply = server.open(NAME, "lock", json!({})).await;
        reply.hears("leading").await;
        if gives_up {
            server.end(reply, &json!(NAME), "stopped").await;
        } else {
            drop(reply);
        }
        sleep(secs(1.0)).await;
        assert_eq!(store.end().0, Some(outcome));
    }
}

#[tokio::test(start_paused = true)]
async fn an_outcome_can_leave_the_release_to_the_close() {
    let store = Store::new();
    let server = Server::new(store.clone());
    let mut reply = server.open(NAME, "lock", json!({})).await;
    let instance = reply.next().await["instance"].take();
    let outcome = json!({"instance": instance, "outcome": "finished", "release": false});
    server.post("outcome", outcome).await;
    assert_eq!(reply.next().await["event"], "leading");
    drop(reply);
    sleep(secs(1.0)).await;
    assert_eq!(store.end(), (Some(Finished), None));
}

#[tokio::test(start_paused = true)]
async fn a_client_that_gives_up_its_wait_never_gets_the_lock() {
    let server = Server::new(Store::new());
    let holder = server.hold("orders", client::Work::Lock).await;
    let mut reply = server.open(NAME, "lock", json!({})).await;
    assert_eq!(reply.next().await["event"], "waiting");
    assert_eq!(
        server.open(NAME, "lock", json!({})).await.next().await["code"],
        "busy"
    );
    server.end(reply, &json!(NAME), "stopped").await;
    holder.work(1.0, client::Manner::Obeys).await;
    sleep(secs(5.0)).await;
    assert!(server.app.leads().is_empty());
}

#[tokio::test(start_paused = true)]
async fn a_request_that_its_outcome_has_overtaken_gets_no_lock() {
    let store = Store::new();
    let server = Server::new(store.clone());
    server
        .post("outcome", json!({"instance": NAME, "outcome": "stopped"}))
        .await;
    assert_eq!(
        server.open(NAME, "lock", json!({})).await.next().await["code"],
        "busy"
    );
    assert_eq!(store.state().requests, 0);
}

#[tokio::test(start_paused = true)]
async fn only_a_plain_lock_with_a_long_name_has_a_session() {
    let server = Server::new(Store::new());
    for (name, kind, body) in [
        ("1", "lock", json!({})),
        (NAME, "service", json!({})),
        (NAME, "job", json!({})),
        (NAME, "nested", json!({"min_hold_ms": 1000})),
    ] {
        let problem = server.open(name, kind, body).await.next().await;
        assert_eq!(problem["code"], "bad-request", "{name} {kind}");
    }
}
