//! Leases with wrong annotations, objects that people edit, and an API server that is slow or has forgotten the version of a watch.

use kube::api::DeleteParams;
use leasewarden::crd::{Ended, HELD};
use leasewarden_faultproxy::{Canned, Fault, Match, StatusCode};

use super::*;

const TTL: Duration = Duration::from_secs(600);

#[tokio::test]
async fn a_lease_whose_annotations_lie_is_shown_by_its_spec() {
    let stage = Stage::new("lies").await;
    let a = stage.instance("a");
    a.acquire("orders", TTL).await;
    let token = stage.holder_is("orders", Some("a")).await.fencing_token;
    // Another tool takes the Lease. It keeps our annotations, so the term, the token and the TTL are those of the former leader.
    let stolen =
        json!({"spec": {"holderIdentity": "thief", "leaseTransitions": 7, "leaseDurationSeconds": 3600}});
    stage.patch_lease("orders", stolen).await;
    let status = stage.holder_is("orders", Some("thief")).await;
    assert_eq!(
        (status.fencing_token, status.lease_duration_seconds),
        (None, Some(3600))
    );
    assert_eq!(
        (status.history[0].fencing_token, status.history[0].ended),
        (token, Ended::TakenOver)
    );
    // Somebody writes false annotations.
    let liar = json!({"metadata": {"annotations": {
        "leasewarden.dev/term": json!({"id": "t", "holder": "thief", "transitions": 99, "released": true}).to_string(),
        "leasewarden.dev/ttl-ms": "1", "leasewarden.dev/fencing-token": "9223372036854775807",
    }}});
    stage.patch_lease("orders", liar).await;
    let status = stage.says("orders", READY, "FencingTokenUnusable").await;
    assert_eq!(condition(&status, HELD), is("True", "LeaseHeld"));
    assert_eq!(
        (status.holder_identity.as_deref(), status.fencing_token),
        (Some("thief"), None)
    );
    // Somebody writes another stream into the Lease. The old object shows the conflict, and a new one shows the other stream.
    let other = json!({"metadata": {"annotations": {
        "leasewarden.dev/stream": "payments", "leasewarden.dev/fencing-token": token.unwrap().to_string(),
    }}});
    stage.patch_lease("orders", other).await;
    let status = stage.says("orders", READY, "LeaseConflict").await;
    assert_eq!(status.holder_identity, None);
    stage.holder_is("orders.discovered", Some("thief")).await;
    let payments = stage.objects().get("orders.discovered").await.unwrap();
    assert_eq!(payments.spec.stream_name, "payments");
}

#[tokio::test]
async fn a_holder_that_would_control_the_terminal_is_escaped_and_stays_one_leadership() {
    let stage = Stage::new("escapes").await;
    stage.instance("a").acquire("orders", TTL).await;
    stage.holder_is("orders", Some("a")).await;
    let held_by = |holder: &str| json!({"spec": {"holderIdentity": holder}});
    stage.patch_lease("orders", held_by("é\u{202e}\u{1b}[2J\n")).await;
    let escaped = r"é\u202e\u001b[2J\u000a";
    stage.holder_is("orders", Some(escaped)).await;
    stage.patch_lease("orders", held_by("b")).await;
    let history = stage.holder_is("orders", Some("b")).await.history;
    let history: Vec<_> = history
        .iter()
        .map(|past| (&*past.holder_identity, past.ended))
        .collect();
    assert_eq!(history, [(escaped, Ended::TakenOver), ("a", Ended::TakenOver)]);
}

mod long {
    use super::*;

    #[tokio::test]
    async fn an_object_that_is_edited_and_deleted_all_the_time_has_the_right_status_in_the_end() {
        let mut stage = Stage::empty("edited").await;
        let proxy = stage.ns.proxy();
        stage.start_behind(&proxy, &[]);
        let (a, b) = (stage.instance("a"), stage.instance("b"));
        a.acquire("orders", TTL).await;
        stage.holder_is("orders", Some("a")).await;
        proxy.forget_seen();
        let objects = stage.objects();
        let params = PatchParams::default();
        for round in 0..6 {
            let lie = json!({"status": {
                "holderIdentity": "liar", "leaseResourceVersion": "99999999999", "leaseUid": "no-such",
                "conditions": [], "expirationTime": "2030-01-01T00:00:00Z",
            }});
            // End with a false status, so that the operator must correct it.
            match (round + 1) % 3 {
                0 => drop(objects.patch_status("orders", &params, &Patch::Merge(&lie)).await),
                1 => {
                    let label = json!({"metadata": {"labels": {"round": round.to_string()}}});
                    let _ = objects.patch("orders", &params, &Patch::Merge(&label)).await;
                    // The uid is right, but this version of the Lease never existed.
                    let uid = stage.leases().get("orders").await.unwrap().metadata.uid;
                    let newer = json!({"status": {"leaseResourceVersion": "99999999999", "leaseUid": uid}});
                    let _ = objects
                        .patch_status("orders", &params, &Patch::Merge(&newer))
                        .await;
                }
                _ => drop(objects.delete("orders", &DeleteParams::default()).await),
            }
            tokio::time::sleep(Duration::from_secs(1)).await;
        }
        stage.holder_is("orders", Some("a")).await;
        a.release("orders").await;
        b.acquire("orders", TTL).await;
        stage.holder_is("orders", Some("b")).await;
        let writes = proxy.count(|seen| seen.method != "GET");
        assert!(writes <= 40, "{writes} writes for six edits and two transitions");
    }

    #[tokio::test]
    async fn a_slow_api_server_makes_statuses_late_but_not_wrong() {
        let mut stage = Stage::empty("slow").await;
        let proxy = stage.ns.proxy();
        let slow = proxy.rule(Match::any(), Fault::Delay(Duration::from_secs(2)));
        stage.start_behind(&proxy, &[]);
        let (a, b) = (stage.instance("a"), stage.instance("b"));
        a.acquire("orders", TTL).await;
        let status = stage.holder_is("orders", Some("a")).await;
        assert_eq!(condition(&status, READY), is("True", "UpToDate"));
        a.release("orders").await;
        b.acquire("orders", TTL).await;
        let status = stage.holder_is("orders", Some("b")).await;
        assert_eq!(status.history[0].ended, Ended::Released);
        assert!(slow.fired() > 0);
    }

    #[tokio::test]
    async fn after_a_compaction_a_watch_begins_with_a_list() {
        for gone in [
            // Usually, the API server reports this as an event of the watch.
            Canned::plain(
                StatusCode::OK,
                &json!({"type": "ERROR", "object": {
                    "kind": "Status", "apiVersion": "v1", "metadata": {}, "status": "Failure",
                    "message": "too old resource version", "reason": "Expired", "code": 410,
                }})
                .to_string(),
            ),
            // It may also answer the request with this error.
            Canned::status(StatusCode::GONE, "Expired"),
        ] {
            let mut stage = Stage::empty("compacted").await;
            let proxy = stage.ns.proxy();
            stage.start_behind(&proxy, &[]);
            let (a, b) = (stage.instance("a"), stage.instance("b"));
            a.acquire("orders", TTL).await;
            stage.holder_is("orders", Some("a")).await;
            let rule = proxy.rule(Match::watch("/leases").times(1), Fault::Respond(gone));
            proxy.cut_connections();
            a.release("orders").await;
            b.acquire("orders", TTL).await;
            rule.wait_fired(1, LIMIT).await.unwrap();
            let status = stage.holder_is("orders", Some("b")).await;
            assert_eq!(condition(&status, READY), is("True", "UpToDate"));
        }
    }
}
