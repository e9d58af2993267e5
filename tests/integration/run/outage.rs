//! Outages of the API server. Their limits are tested on paused time, in `election::schedule`.

use super::*;

#[tokio::test]
async fn the_lock_is_renewed_earlier_by_the_grace_period_and_the_command_outlives_a_503() {
    let mut place = Place::new("run-outage").await;
    let proxy = place.ns.behind_proxy();
    let unavailable = Canned::status(StatusCode::SERVICE_UNAVAILABLE, "ServiceUnavailable");
    let renewal = Match::put(place.ns.path("orders")).nth(2);
    let outage = proxy.rule(renewal, Fault::Respond(unavailable));
    let _run = place.script(&["--ttl", "210s"], "echo $$ > pid; exec sleep 600");
    // It is due after about 22 s. Without a grace period, it would not be due within the limit.
    const { assert!(LIMIT.as_secs() < 63) };
    outage.wait_fired(1, LIMIT).await.unwrap();
    eventually("a write succeeds after the refused one", || async {
        let written = proxy.count(|seen| seen.method == "PUT" && seen.status() == Some(StatusCode::OK));
        (written >= 2).then_some(())
    })
    .await;
    assert!(is_alive(&place.written("pid", 1).await[0]));
}
