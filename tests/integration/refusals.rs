//! An error that needs a person stands until an answer disproves it. After a 401, the API server closes the connection, so other
//! requests fail without an answer.

use http::StatusCode;
use leasewarden::{LockError, election::ElectionEvent};
use leasewarden_faultproxy::{Canned, Fault, FaultProxy, Match, Rule};
use leasewarden_harness::{log, within};

use crate::support::{LIMIT, Namespace, Replica, STEADY_TTL, acquire, eventually, secs};

/// With a TTL of 1 s, a standby needs more than two TTLs for this many tries.
const MANY: u64 = 40;

fn unauthorized() -> Fault {
    Fault::Respond(Canned::status(StatusCode::UNAUTHORIZED, "Unauthorized"))
}

fn is_refusal(event: &ElectionEvent) -> bool {
    matches!(
        event,
        ElectionEvent::Request {
            error: Some(LockError::ActionRequired(_)),
            ..
        }
    )
}

/// Answers one of the requests with 401. The returned rule closes the connections of all later ones.
pub(crate) fn refuse_once(proxy: &FaultProxy, requests: Match, closed_before: u64) -> Rule {
    proxy.rule(requests.clone().times(closed_before), Fault::Cut);
    proxy.rule(requests.clone().times(1), unauthorized());
    proxy.rule(requests, Fault::Cut)
}

#[tokio::test]
async fn a_standby_logs_a_refusal_outlasts_an_outage_and_gives_up_at_the_next_refusal() {
    log::begin();
    let (ns, stream) = (Namespace::new("refused-standby").await, "refused-twice");
    let proxy = ns.proxy();
    let reads = Match::get(ns.path(stream));
    let outage = refuse_once(&proxy, reads.clone(), 1);
    let replica = Replica::of(stream, ns.locks_behind(&proxy), "a", 1);
    let elector = replica.elector.clone();
    let leading = tokio::spawn(async move { elector.lead(stream).await });
    outage.wait_fired(MANY, LIMIT).await.unwrap();
    assert!(!leading.is_finished());
    // A call can time out before it has read its refusal. If that was the first one, the next ones must go on for a TTL.
    let has_read_the_first = replica.told(is_refusal) == 1;
    for _ in 0..MANY {
        proxy.rule(reads.clone().times(1), unauthorized());
        proxy.rule(reads.clone().times(3), Fault::Cut);
    }
    outage.remove();
    let answer = within("it gives up", leading).await.unwrap();
    assert!(matches!(answer, Err(LockError::ActionRequired(_))), "{answer:?}");
    if has_read_the_first {
        // The listener gets its events through a queue, so the last one may arrive after the result.
        eventually("the second refusal", async || {
            (replica.told(is_refusal) > 1).then_some(())
        })
        .await;
        assert_eq!(replica.told(is_refusal), 2, "{:?}", replica.events());
    }
    eventually("the warning", async || {
        log::lines(&["WARN", stream, "(401)"]).pop()
    })
    .await;
}

mod long {
    use super::*;

    #[tokio::test]
    async fn a_silent_connection_does_not_hide_the_refusal_on_another() {
        let ns = Namespace::new("refused-copy").await;
        let proxy = ns.proxy();
        proxy.rule(Match::get(ns.path("orders")).times(1), Fault::Hold);
        proxy.rule(Match::get(ns.path("orders")), unauthorized());
        let answer = acquire(&ns.locks_behind(&proxy), "orders", "a", secs(STEADY_TTL)).await;
        assert!(matches!(answer, Err(LockError::ActionRequired(_))), "{answer:?}");
    }
}
