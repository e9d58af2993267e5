//! A pause that the API server asks for must not stop the command.

use crate::run::*;

#[tokio::test]
async fn during_a_long_pause_the_lock_is_renewed_before_the_grace_period_begins() {
    let mut place = Place::new("run-retry-after").await;
    let proxy = place.ns.behind_proxy();
    let busy = Canned::status(StatusCode::TOO_MANY_REQUESTS, "TooManyRequests").header("Retry-After", "60");
    proxy.rule(Match::put(place.ns.path("orders")).nth(2), Fault::Respond(busy));
    let _run = place.script(&["--ttl", "45s"], "echo $$ > pid; exec sleep 600");
    eventually("a write follows the refused one", async || {
        proxy.count(|seen| seen.method == "PUT" && seen.status().is_some()) >= 3
    })
    .await;
    assert!(!place.ns.is_free("orders").await);
    assert!(is_alive(&place.written("pid", 1).await[0]));
}
