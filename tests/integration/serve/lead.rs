//! Leading while a connection is open.

use super::*;

/// Longer than a test waits. So if another caller leads, the lock was released, and did not expire.
const LONG: u64 = 600_000;

#[tokio::test]
async fn a_caller_that_disconnects_while_it_leads_or_waits_gives_way_at_once() {
    let ns = Namespace::new("http-lead").await;
    let server = Server::start(&ns, &[]).await;
    let mut first = server.lead("orders", LONG).await;
    let elected = first.hears("leading").await;
    assert!(elected["valid_ms"].as_u64() <= Some(LONG * 19 / 21), "{elected}");
    let mut waiting = server.lead("orders", LONG).await;
    let mut second = server.lead("orders", LONG).await;
    waiting.hears("waiting").await;
    second.hears("waiting").await;
    assert_eq!(server.get("/is-leader/orders").await.0, 200);

    drop(waiting);
    drop(first);
    let next = second.hears("leading").await;
    assert!(
        next["token"].as_i64() > elected["token"].as_i64(),
        "{elected} {next}"
    );
    drop(second);
    eventually("the lock is free", async || ns.is_free("orders").await).await;
    assert_eq!(server.get("/is-leader/orders").await.0, 503);
}

#[tokio::test]
async fn the_lock_is_renewed_while_the_connection_is_open() {
    let ns = Namespace::new("http-renew").await;
    let server = Server::start(&ns, &[]).await;
    let mut caller = server.lead("orders", 15_000).await;
    let mut last = caller.hears("leading").await;
    loop {
        let line = caller.hears("leading").await;
        assert_eq!(line["token"], last["token"]);
        if line["valid_ms"].as_u64() > last["valid_ms"].as_u64() {
            return;
        }
        last = line;
    }
}

#[tokio::test]
async fn a_caller_learns_that_it_has_lost_the_lock() {
    let ns = Namespace::new("http-lost").await;
    let server = Server::start(&ns, &[]).await;
    let mut caller = server.lead("orders", 15_000).await;
    caller.hears("leading").await;
    ns.patch("orders", json!({"spec": {"holderIdentity": "thief"}}))
        .await;
    let end = caller.hears("ended").await;
    assert_eq!(end["code"], "held", "{end}");
    assert!(end["detail"].as_str().unwrap().contains("thief"), "{end}");
    assert_eq!(caller.next().await, None);
}

#[tokio::test]
async fn a_caller_on_another_machine_keeps_its_lock_when_the_connection_breaks() {
    let ns = Namespace::new("http-remote").await;
    let token = tempfile::NamedTempFile::new().unwrap();
    std::fs::write(token.path(), "secret").unwrap();
    let option = format!("--token-file={}", token.path().display());
    let server = Server::start(&ns, &["--listen=:0", &option]).await;
    let lead = server.request("POST", "/v1/streams/orders/lead");
    let mut caller = Caller::new(lead.header("Authorization", "Bearer secret"), LONG).await;
    caller.hears("leading").await;
    drop(caller);
    eventually("the server notices", async || {
        server.get_as(Some("secret"), "/is-leader/orders").await.status == 503
    })
    .await;
    // The caller may still work, because perhaps only the network is broken.
    assert!(!ns.is_free("orders").await);
}

#[tokio::test]
async fn a_stop_lets_callers_finish_and_releases_their_locks() {
    let ns = Namespace::new("http-stop").await;
    let mut server = Server::start(&ns, &[]).await;
    let mut leader = server.lead("orders", LONG).await;
    leader.hears("leading").await;
    let mut waiting = server.lead("orders", LONG).await;
    waiting.hears("waiting").await;
    let acquire = server.request("POST", "/v1/streams/other/acquire");
    let ended = async {
        let end = waiting.hears("ended").await;
        assert_eq!((&end["code"], waiting.next().await), (&json!("stopping"), None));
        leader.hears("stopping").await;
        assert!(!ns.is_free("orders").await, "the leader has not finished");
        assert_eq!(acquire.body(r#"{"instance":"a"}"#).send().await.status, 503);
        drop(leader);
    };
    let (status, ()) = tokio::join!(server.process.ends_after(Signal::TERM), ended);
    assert_eq!(status.code(), Some(0));
    assert!(ns.is_free("orders").await);
}
