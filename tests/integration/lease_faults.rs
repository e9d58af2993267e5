//! Requests and replies that are lost, late, forged or refused on their way. Each test proves that its fault happened.

use leasewarden::{LeaseLockService, LockError, LockService};
use leasewarden_faultproxy::{Canned, Fault, FaultProxy, Match, StatusCode};

use crate::support::{
    Namespace, STEADY_TTL, acquire, eventually, granted, granted_at_last, is_conflict, refused_by, release,
    renew, secs, stream,
};

struct Faulty {
    ns: Namespace,
    proxy: FaultProxy,
    locks: LeaseLockService,
}

async fn faulty(prefix: &str) -> Faulty {
    let ns = Namespace::new(prefix).await;
    let proxy = ns.proxy();
    let locks = ns.locks_behind(&proxy);
    Faulty { ns, proxy, locks }
}

#[tokio::test]
async fn an_acquisition_whose_reply_is_lost_is_confirmed_by_the_lease() {
    let Faulty { ns, proxy, locks } = faulty("lost-reply").await;
    let lost = proxy.rule(Match::put(ns.path("orders")).nth(1), Fault::DropReply);
    // It succeeds at once only if another copy of the request was on its way.
    let first = acquire(&locks, "orders", "a", secs(60)).await;
    assert!(matches!(first, Err(LockError::Unknown(_)) | Ok(_)), "{first:?}");
    let grant = granted(&locks, "orders", "a", secs(60)).await;
    assert_eq!(lost.fired(), 1);
    let lease = ns.lease("orders").await;
    assert_eq!(lease["spec"]["leaseTransitions"], 1, "it was acquired once");
    let token = &lease["metadata"]["annotations"]["leasewarden.dev/fencing-token"];
    assert_eq!(*token, grant.token.unwrap().to_string());
}

#[tokio::test]
async fn a_plain_404_from_a_proxy_does_not_count_as_a_deletion() {
    let Faulty { ns, proxy, locks } = faulty("plain-404").await;
    let first = granted(&locks, "orders", "a", secs(60)).await;
    let plain = Fault::Respond(Canned::plain(StatusCode::NOT_FOUND, "no such backend"));
    let refused = proxy.rule(Match::any().path(ns.path("orders")), plain);
    let error = renew(&locks, "orders", "a", secs(60)).await.unwrap_err();
    assert!(matches!(error, LockError::Unknown(_)), "{error}");
    assert!(locks.lock_state(&stream("orders")).await.is_err());
    assert!(refused.fired() >= 2);
    refused.remove();
    let second = renew(&locks, "orders", "a", secs(60)).await.unwrap();
    assert_eq!(second.token, first.token);
}

#[tokio::test]
async fn a_grant_expires_for_good_if_no_renewal_gets_a_reply() {
    let Faulty {
        ns: _world,
        proxy,
        locks,
    } = faulty("dark").await;
    let first = granted(&locks, "orders", "a", secs(2)).await;
    proxy.cut_all();
    eventually("it is over", || async {
        assert!(renew(&locks, "orders", "a", secs(2)).await.is_err());
        (locks.clock().now() >= first.valid_until).then_some(())
    })
    .await;
    proxy.restore();
    let again = granted_at_last(&locks, "orders", "a", secs(60)).await;
    assert!(again.token > first.token);
}

#[tokio::test]
async fn a_date_header_that_is_wrong_or_missing_proves_no_expiry() {
    for fault in [Fault::ShiftDate(3600), Fault::NoDate] {
        let Faulty { ns, proxy, locks } = faulty("date").await;
        granted(&ns.locks(), "orders", "dead", secs(600)).await;
        let date = proxy.rule(Match::get(ns.path("orders")), fault);
        assert_eq!(refused_by(&locks, "orders", "b", secs(1)).await, "dead");
        assert!(date.fired() >= 1);
    }
}

#[tokio::test]
async fn a_lock_that_cannot_be_read_is_an_error_and_not_free() {
    let Faulty {
        ns: _world,
        proxy,
        locks,
    } = faulty("unread").await;
    proxy.cut_all();
    let error = locks.lock_state(&stream("orders")).await.unwrap_err();
    assert!(matches!(error, LockError::Unknown(_)), "{error}");
}

mod long {
    use super::*;

    #[tokio::test]
    async fn a_release_wins_against_an_acquisition_that_was_never_answered() {
        let Faulty { ns, proxy, locks } = faulty("settle").await;
        granted(&locks, "orders", "a", secs(STEADY_TTL)).await;
        release(&locks, "orders", "a").await;
        let held = proxy.rule(Match::put(ns.path("orders")), Fault::Hold);
        let error = acquire(&locks, "orders", "a", secs(STEADY_TTL))
            .await
            .unwrap_err();
        assert!(matches!(error, LockError::Unknown(_)), "{error}");
        held.remove();
        release(&locks, "orders", "a").await;
        held.release();
        eventually("the late writes were refused", async || {
            proxy.count(is_conflict) as u64 >= held.fired()
        })
        .await;
        assert!(held.fired() >= 1 && ns.is_free("orders").await);
    }
}
