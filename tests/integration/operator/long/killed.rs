//! The operator is killed during many changes of leadership. After a restart or a takeover, the statuses are right, and the history has
//! only real leaderships.

use std::collections::HashMap;

use leasewarden::crd::{Ended, HELD};

use crate::operator::{
    replicas::{leads, stands_by},
    *,
};

const STREAMS: usize = 10;
const ROUNDS: usize = 20;
const TTL: Duration = Duration::from_secs(600);

/// The leaders and tokens that each stream had, in order.
type Granted = HashMap<String, Vec<(String, i64)>>;

/// Two hundred changes of leadership. Calls `beside` after each.
async fn transitions(stage: &mut Stage, mut beside: impl AsyncFnMut(&mut Stage, usize)) -> Granted {
    let instances = ["a", "b"].map(|id| stage.instance(id));
    let mut granted = Granted::new();
    let mut transitions = 0;
    for round in 0..ROUNDS {
        for n in 0..STREAMS {
            let stream = format!("s-{n}");
            let leader = &instances[round % 2];
            if round > 0 {
                instances[(round + 1) % 2].release(&stream).await;
            }
            let grant = leader.acquire(&stream, TTL).await;
            let token = grant.token.unwrap().get();
            granted
                .entry(stream)
                .or_default()
                .push((leader.id.to_string(), token));
            transitions += 1;
            beside(stage, transitions).await;
        }
    }
    granted
}

/// Waits until every status shows the right leader. Then checks that each leadership in a history really happened, in that order.
async fn right(stage: &Stage, granted: &Granted) {
    for (stream, terms) in granted {
        let (holder, token) = terms.last().unwrap();
        let status = stage.status(stream, |s| s.fencing_token == Some(*token)).await;
        assert_eq!(status.holder_identity.as_ref(), Some(holder), "{stream}");
        assert_eq!(condition(&status, HELD), is("True", "LeaseHeld"), "{stream}");
        let past: Vec<_> = status
            .history
            .iter()
            .map(|p| (p.holder_identity.clone(), p.fencing_token.unwrap()))
            .collect();
        assert!(
            past.iter().all(|term| terms.contains(term)),
            "{stream}: {past:?} of {terms:?}"
        );
        assert!(
            past.is_sorted_by(|later, earlier| later.1 > earlier.1),
            "{stream}: {past:?}"
        );
        for entry in &status.history {
            assert!(
                [Ended::Released, Ended::Unknown].contains(&entry.ended),
                "{stream}: {entry:?}"
            );
            assert_eq!(
                entry.to.is_some(),
                entry.ended == Ended::Released,
                "{stream}: {entry:?}"
            );
        }
    }
}

#[tokio::test]
async fn after_a_crash_amid_two_hundred_transitions_all_statuses_become_right() {
    let mut stage = Stage::new("killed").await;
    let granted = transitions(&mut stage, async |stage, nth| match nth {
        // While it writes.
        100 => {
            stage.operator().kill();
        }
        115 => stage.start(&[]),
        _ => {}
    })
    .await;
    right(&stage, &granted).await;
}

#[tokio::test]
async fn when_the_leading_replica_crashes_the_other_makes_all_statuses_right() {
    let mut stage = Stage::empty("killed-replica").await;
    let ttl = ["--leader-election-ttl=9s"];
    let mut first = stage.replica(&ttl);
    leads(&first).await;
    let second = stage.replica(&ttl);
    stands_by(&second).await;
    let granted = transitions(&mut stage, async |_, nth| {
        if nth == 100 {
            first.ends_after(Signal::KILL).await;
        }
    })
    .await;
    right(&stage, &granted).await;
}

#[tokio::test]
async fn after_a_pause_of_the_operator_ends_are_unknown_and_leaders_are_right() {
    let mut stage = Stage::new("away").await;
    let (a, b) = (stage.instance("a"), stage.instance("b"));
    // Write this object by hand, because one that the operator created would be deleted with its Lease.
    stage.write_object("gone", spec("gone")).await;
    a.acquire("orders", TTL).await;
    a.acquire("gone", TTL).await;
    a.acquire("short", Duration::from_secs(2)).await;
    stage.holder_is("orders", Some("a")).await;
    stage.holder_is("gone", Some("a")).await;
    stage.status("short", |s| !s.conditions.is_empty()).await;
    stage.operator().kill();
    // Two leaderships that nobody saw, a deletion, and an expiry.
    a.release("orders").await;
    b.acquire("orders", TTL).await;
    b.release("orders").await;
    a.acquire("orders", TTL).await;
    stage
        .leases()
        .delete("gone", &kube::api::DeleteParams::default())
        .await
        .unwrap();
    stage.start(&[]);
    let orders = stage
        .status("orders", |s| s.holder_identity.is_some() && !s.history.is_empty())
        .await;
    assert_eq!(orders.holder_identity.as_deref(), Some("a"));
    assert_eq!(
        (orders.history[0].ended, orders.history[0].to.is_none()),
        (Ended::Unknown, true)
    );
    assert_eq!(
        orders.history.len(),
        1,
        "leaders that nobody saw are not in the history"
    );
    let gone = stage.says("gone", HELD, "LeaseNotFound").await;
    assert_eq!(
        (gone.history[0].ended, gone.history[0].to.is_none()),
        (Ended::Deleted, true)
    );
    let short = stage.says("short", HELD, "LeaseExpired").await;
    assert_eq!(short.history[0].ended, Ended::Expired);
}
