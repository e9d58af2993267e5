//! If one object cannot be written or read, the others do not wait for it.

use leasewarden::crd::HELD;
use leasewarden_faultproxy::{Canned, Fault, Match, Method, StatusCode};

use crate::operator::*;

const TTL: Duration = Duration::from_secs(600);

#[tokio::test]
async fn an_object_whose_status_is_refused_delays_no_other_and_is_retried_rarely() {
    let mut stage = Stage::empty("refused").await;
    let proxy = stage.ns.proxy();
    // An admission policy would refuse it like this.
    let refused = Canned::status(StatusCode::UNPROCESSABLE_ENTITY, "Invalid");
    let poison = proxy.rule(Match::put("/poison/status"), Fault::Respond(refused));
    stage.start_behind(&proxy, &[]);
    let a = stage.instance("a");
    a.acquire("poison", TTL).await;
    poison.wait_fired(1, LIMIT).await.unwrap();
    a.acquire("orders", TTL).await;
    stage.holder_is("orders", Some("a")).await;
    stage
        .operator()
        .says("the API server refuses to update changestreamleaders/status")
        .await;
    poison.wait_fired(3, LIMIT).await.unwrap();
    proxy.forget_seen();
    tokio::time::sleep(Duration::from_secs(3)).await;
    let tried = proxy.count(|seen| seen.path.contains("/poison/status"));
    assert!(tried <= 3, "{tried} times in three seconds");
    poison.remove();
    stage.holder_is("poison", Some("a")).await;
}

#[tokio::test]
async fn an_object_that_cannot_be_read_delays_no_other() {
    let mut stage = Stage::empty("undecodable").await;
    stage.write_object("poison", spec("poison")).await;
    // A later version may write statuses that this one cannot read. This test uses a time that cannot be parsed, because its offset moves
    // it beyond the year 9999.
    let odd = json!({"status": {"acquireTime": "9999-12-31T23:59:59-23:00"}});
    let params = PatchParams::default();
    let objects = Api::<kube::core::DynamicObject>::namespaced_with(
        stage.ns.client.clone(),
        stage.ns.name(),
        &kube::core::ApiResource::erase::<ChangeStreamLeader>(&()),
    );
    objects
        .patch_status("poison", &params, &Patch::Merge(odd))
        .await
        .unwrap();
    assert!(stage.objects().get("poison").await.is_err(), "it is no poison");
    stage.start(&[]);
    let a = stage.instance("a");
    a.acquire("poison", TTL).await;
    a.acquire("orders", TTL).await;
    stage.holder_is("orders", Some("a")).await;
    stage
        .operator()
        .says("ignoring an object that cannot be read")
        .await;
    // When somebody has repaired the status, the operator shows the stream again.
    let mended = json!({"status": {"acquireTime": null}});
    objects
        .patch_status("poison", &params, &Patch::Merge(mended))
        .await
        .unwrap();
    let status = stage.holder_is("poison", Some("a")).await;
    assert_eq!(condition(&status, HELD), is("True", "LeaseHeld"));
}

#[tokio::test]
async fn requests_without_a_reply_time_out_and_are_sent_again() {
    let mut stage = Stage::empty("unanswered").await;
    let proxy = stage.ns.proxy();
    // The first request of each kind gets no reply: the lists and the watches, the creation, and the write.
    let each = [
        Match::get("/leases?").times(1),
        Match::watch("/leases").times(1),
        Match::get("/changestreamleaders?").times(1),
        Match::watch("/changestreamleaders").times(1),
        Match::post("/changestreamleaders").times(1),
        Match::any().method(Method::PUT).path("/status").times(1),
    ];
    let hung: Vec<_> = each
        .into_iter()
        .map(|first| proxy.rule(first, Fault::Hold))
        .collect();
    stage.start_behind(&proxy, &[]);
    stage.instance("a").acquire("orders", TTL).await;
    for rule in &hung {
        rule.wait_fired(1, LIMIT).await.unwrap();
    }
    stage.holder_is("orders", Some("a")).await;
}
