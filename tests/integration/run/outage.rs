//! Outages of the API server. Their limits are tested on paused time, in `election::schedule`.

use super::*;

#[tokio::test]
async fn the_lock_is_renewed_earlier_by_the_grace_period_and_the_command_outlives_a_503() {
    let mut place = Place::new("run-outage").await;
    let proxy = place.world.proxy();
    place.kubeconfig = place.folder.path().join("kubeconfig");
    proxy.write_kubeconfig(&place.kubeconfig).unwrap();
    let unavailable = Canned::status(StatusCode::SERVICE_UNAVAILABLE, "ServiceUnavailable");
    let renewal = Match::put(place.world.path("orders")).nth(2);
    let outage = proxy.rule(renewal, Fault::Respond(unavailable));
    let _run = place.script(&["--ttl", "150s"], "echo $$ > pid; exec sleep 600");
    outage.wait_fired(1, LIMIT).await.unwrap();
    let interval = eventually("the lock is renewed", || async {
        let lease = place.world.lease("orders").await;
        let [acquired, renewed] = ["acquireTime", "renewTime"].map(|field| {
            lease["spec"][field]
                .as_str()
                .unwrap()
                .parse::<jiff::Timestamp>()
                .unwrap()
        });
        Some(renewed.duration_since(acquired).as_secs()).filter(|seconds| *seconds > 1)
    })
    .await;
    // It is due after 16 s. Without a grace period, it is never due before 45 s.
    assert!(interval < 45, "{interval}");
    assert!(is_alive(&place.written("pid", 1).await[0]));
}
