//! A busy API server gets no more load from us. The benchmark has the figures, and `src/lease/window/tests.rs` has many streams.

use std::time::Duration;

use futures_util::{StreamExt, future::join_all, stream};
use leasewarden::{LeaseLockService, LockError};
use leasewarden_faultproxy::{Canned, Fault, FaultProxy, Match, Seen, StatusCode};
use leasewarden_harness::log;

use crate::support::{
    LIMIT, Namespace, Replica, acquire, eventually, granted, is_list, is_watch, is_write, renew, secs,
};

/// Acquires locks with a TTL of 60 s, a few at a time, so that the window keeps its smallest size.
async fn hold(locks: &LeaseLockService, streams: usize) {
    // Creating the Leases takes long on a busy machine, so the TTL begins only in the second round.
    for ttl in [600, 60] {
        let one = |n| async move {
            granted(locks, &format!("s{n}"), "a", secs(ttl)).await;
        };
        stream::iter(0..streams).for_each_concurrent(15, one).await;
    }
}

async fn renew_all(locks: &LeaseLockService, streams: usize) {
    let one = |n| async move { renew(locks, &format!("s{n}"), "a", secs(600)).await.unwrap() };
    join_all((0..streams).map(one)).await;
}

#[tokio::test]
async fn renewals_that_queue_up_are_not_multiplied_and_the_log_says_to_raise_the_ttl() {
    log::begin();
    let ns = Namespace::new("overload").await;
    let proxy = ns.proxy();
    let locks = ns.locks_behind(&proxy);
    hold(&locks, 80).await;
    let requests = proxy.rule(Match::any(), Fault::Capacity(4));
    // This takes 20 s, and a copy is due after 10 s.
    renew_all(&locks, 80).await;
    assert!(requests.fired() <= 96, "{} requests", requests.fired());
    eventually("the warning", || async {
        log::lines(&["WARN", "Raise the TTL"]).pop()
    })
    .await;
}

#[tokio::test]
async fn a_server_that_does_not_answer_gets_each_renewal_but_few_copies() {
    let ns = Namespace::new("stalled").await;
    let proxy = ns.proxy();
    let locks = ns.locks_behind(&proxy);
    hold(&locks, 40).await;
    let held = proxy.rule(Match::put("/leases"), Fault::Hold);
    tokio::join!(renew_all(&locks, 40), async {
        held.wait_fired(40 + 8, LIMIT).await.unwrap();
        tokio::time::sleep(Duration::from_secs(1)).await;
        // From now on, new requests get through. The held ones never do, so each renewal needs a copy.
        held.remove();
    });
    let mut held: Vec<_> = proxy
        .seen()
        .into_iter()
        .filter(|seen| is_write(seen) && seen.status().is_none())
        .map(|seen| seen.path)
        .collect();
    held.sort();
    assert_eq!(
        held.chunk_by(String::eq)
            .filter(|copies| copies.len() > 1)
            .count(),
        8
    );
}

fn busy(seconds: &str) -> Fault {
    Fault::Respond(
        Canned::status(StatusCode::TOO_MANY_REQUESTS, "TooManyRequests").header("Retry-After", seconds),
    )
}

/// The time between the first two such requests.
async fn pause(proxy: &FaultProxy, such: fn(&Seen) -> bool) -> Duration {
    eventually("a second request", || async {
        let mut times = proxy.seen().into_iter().filter(such).map(|seen| seen.at);
        let first = times.next()?;
        Some(times.next()? - first)
    })
    .await
}

#[tokio::test]
async fn calls_and_the_watch_obey_retry_after_and_nothing_is_listed_again() {
    let ns = Namespace::new("retry-after").await;
    let proxy = ns.proxy();
    proxy.rule(Match::watch("/leases").nth(1), busy("3"));
    proxy.rule(Match::post("/leases").nth(1), busy("3"));
    let leadership = Replica::new(ns.locks_behind(&proxy), "a", 30).leads().await;
    assert!(pause(&proxy, is_write).await >= Duration::from_secs(3));
    assert!(pause(&proxy, is_watch).await >= Duration::from_secs(3));
    assert_eq!(proxy.count(is_list), 1);

    proxy.forget_seen();
    proxy.rule(Match::put("/leases").nth(1), busy("3"));
    leadership.release().await;
    assert!(pause(&proxy, is_write).await >= Duration::from_secs(3));
}

#[tokio::test]
async fn a_renewal_obeys_retry_after_and_a_long_pause_delays_no_other_stream() {
    let ns = Namespace::new("paused").await;
    let proxy = ns.proxy();
    let locks = ns.locks_behind(&proxy);
    let refused = proxy.rule(Match::get(ns.path("other")), busy("60"));
    for reason in ["429", "Retry-After"] {
        let error = acquire(&locks, "other", "a", secs(30)).await.unwrap_err();
        assert!(
            matches!(&error, LockError::Unknown(text) if text.contains(reason)),
            "{error}"
        );
    }
    assert_eq!(refused.fired(), 1);

    granted(&locks, "orders", "a", secs(60)).await;
    proxy.forget_seen();
    proxy.rule(Match::put("/leases").nth(1), busy("2"));
    renew(&locks, "orders", "a", secs(60)).await.unwrap_err();
    renew(&locks, "orders", "a", secs(60)).await.unwrap();
    assert!(pause(&proxy, is_write).await >= Duration::from_secs(2));
}
