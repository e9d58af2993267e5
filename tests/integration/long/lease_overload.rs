//! A busy API server gets no more load from us. The benchmark has the figures. `src/lease/throttle/window/tests.rs` has many streams, and
//! `src/lease/tests/requests.rs` has copies and `Retry-After`.

use futures_util::{StreamExt, future::join_all, stream};
use leasewarden::LeaseLockService;
use leasewarden_faultproxy::{Fault, Match};
use leasewarden_harness::log;

use crate::support::{Namespace, eventually, granted, renew, secs};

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
