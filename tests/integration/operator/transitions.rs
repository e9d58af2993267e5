//! Tests the status and the history after each kind of change of leadership.

use leasewarden::crd::{Ended, HELD};

use super::*;

fn past(status: &ChangeStreamLeaderStatus) -> Vec<(&str, Ended)> {
    status
        .history
        .iter()
        .map(|p| (p.holder_identity.as_str(), p.ended))
        .collect()
}

#[tokio::test]
async fn a_release_a_new_leader_an_expiry_and_a_takeover_are_told_apart() {
    let mut stage = Stage::new("transitions").await;
    let (a, b) = (stage.instance("a"), stage.instance("b"));
    let first = a.acquire("orders", HOUR).await;
    let held = stage.holder_is("orders", Some("a")).await;
    assert_eq!(
        held.fencing_token,
        first.token.map(leasewarden::FencingToken::get)
    );
    assert!(held.expiration_time.is_some() && held.acquire_time.is_some());

    a.release("orders").await;
    let free = stage.holder_is("orders", None).await;
    assert_eq!(condition(&free, HELD), is("False", "LeaseReleased"));
    assert!(free.acquire_time.is_none() && free.expiration_time.is_none() && free.fencing_token.is_none());
    assert_eq!(past(&free), [("a", Ended::Released)]);
    assert_eq!(free.history[0].fencing_token, held.fencing_token);
    assert!(free.history[0].to.is_some());

    // It crashes, and nobody takes over.
    b.acquire("orders", HOUR).await;
    stage.holder_is("orders", Some("b")).await;
    stage.expire_soon("orders").await;
    let expired = stage
        .status("orders", |s| condition(s, HELD) == is("False", "LeaseExpired"))
        .await;
    assert_eq!(past(&expired), [("b", Ended::Expired), ("a", Ended::Released)]);

    // It restarts and crashes again, and somebody takes over.
    stage.instance("b").acquire("orders", HOUR).await;
    stage.holder_is("orders", Some("b")).await;
    stage.expire_soon("orders").await;
    a.acquire("orders", HOUR).await;
    let taken = stage.holder_is("orders", Some("a")).await;
    assert_eq!(past(&taken)[..2], [("b", Ended::Expired), ("b", Ended::Expired)]);

    // Somebody writes another holder over a live one.
    let transitions = taken.lease_transitions.unwrap() + 1;
    let spec = json!({"holderIdentity": "intruder", "leaseTransitions": transitions});
    stage.patch_lease("orders", json!({"spec": spec})).await;
    let stolen = stage.holder_is("orders", Some("intruder")).await;
    assert_eq!(past(&stolen)[0], ("a", Ended::TakenOver));
    assert_eq!(
        stolen.fencing_token, None,
        "the token belongs to the other leader"
    );

    let lines: Vec<_> = stage
        .operator()
        .events()
        .into_iter()
        .filter(|e| !e["reason"].is_null() && e["level"] == "INFO")
        .collect();
    for line in &lines {
        for field in ["stream", "namespace", "lease", "reason"] {
            assert!(line[field].is_string(), "{line}");
        }
    }
    assert!(
        lines
            .iter()
            .any(|e| e["reason"] == "LeaderElected" && e["holder"] == "a" && e["token"].is_i64()),
        "{lines:#?}"
    );
}

#[tokio::test]
async fn leaderships_that_the_operator_missed_are_counted() {
    let stage = Stage::new("quick").await;
    let (a, b) = (stage.instance("a"), stage.instance("b"));
    a.acquire("orders", HOUR).await;
    stage.holder_is("orders", Some("a")).await;
    for _ in 0..4 {
        a.release("orders").await;
        b.acquire("orders", HOUR).await;
        b.release("orders").await;
        a.acquire("orders", HOUR).await;
    }
    let status = stage
        .status("orders", |s| {
            s.holder_identity.is_some() && s.lease_transitions == Some(9)
        })
        .await;
    assert_eq!(status.holder_identity.as_deref(), Some("a"));
    let transitions: Vec<_> = status
        .history
        .iter()
        .map(|p| p.lease_transitions.unwrap())
        .collect();
    assert!(transitions.is_sorted_by(|a, b| a > b), "{transitions:?}");
    // Each leader released the lock. The history must not show another end.
    let known = [Ended::Released, Ended::Unknown];
    assert!(
        status.history.iter().all(|past| known.contains(&past.ended)),
        "{status:#?}"
    );
}

#[tokio::test]
async fn a_second_acquisition_with_the_same_id_is_another_leadership() {
    let stage = Stage::new("again").await;
    let first = stage.instance("a").acquire("orders", HOUR).await;
    stage.holder_is("orders", Some("a")).await;
    // Another process with the same id.
    let second = stage.instance("a").acquire("orders", HOUR).await;
    assert!(second.token > first.token);
    let token = second.token.map(leasewarden::FencingToken::get);
    let status = stage.status("orders", |s| s.fencing_token == token).await;
    assert_eq!(past(&status), [("a", Ended::TakenOver)]);
}

#[tokio::test]
async fn the_history_does_not_guess_what_happened_without_an_operator() {
    let mut stage = Stage::new("gap").await;
    let (a, b, c) = (stage.instance("a"), stage.instance("b"), stage.instance("c"));
    a.acquire("orders", HOUR).await;
    stage.holder_is("orders", Some("a")).await;
    stage.operator().ends_after(Signal::TERM).await;
    a.release("orders").await;
    b.acquire("orders", HOUR).await;
    stage.start(&[]);
    let status = stage.holder_is("orders", Some("b")).await;
    assert_eq!(past(&status), [("a", Ended::Unknown)]);
    assert_eq!(status.history[0].to, None);
    // A release leaves its mark on the Lease, so the operator knows about it.
    stage.operator().ends_after(Signal::TERM).await;
    b.release("orders").await;
    stage.start(&[]);
    let status = stage.holder_is("orders", None).await;
    assert_eq!(past(&status)[0], ("b", Ended::Released));
    c.acquire("orders", HOUR).await;
    stage.holder_is("orders", Some("c")).await;
}
