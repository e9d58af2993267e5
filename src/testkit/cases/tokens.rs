//! Fencing tokens are higher for each new holder, and stay the same while a holder keeps the lock.

use std::time::Duration;

use crate::{
    lock::{FencingToken, Grant},
    testkit::contender::{Contender, long, short},
};

super::cases! { "Leasewarden":
    acquiring_again_keeps_the_token_and_the_time,
    renewing_keeps_the_token_and_the_time,
    tokens_rise_after_releases,
    tokens_rise_after_an_expiry,
    tokens_rise_after_a_deletion,
    the_state_shows_the_token,
}

fn higher(grant: &Grant, last: FencingToken, after: &str) -> FencingToken {
    let higher = grant.token.filter(|token| *token > last);
    higher.unwrap_or_else(|| {
        panic!(
            "after {after}, the token {:?} must be higher than {last}",
            grant.token
        )
    })
}

/// `again` acquires or renews the lock that A holds already.
async fn stays<F: Future<Output = Grant>>(a: &Contender, again: impl Fn() -> F) {
    let first = a.acquires(long(), "a free lock").await;
    let before = a.holds().await;
    // Some stores keep whole seconds.
    a.pass(Duration::from_millis(1100)).await;
    let second = again().await;
    let after = a.holds().await;
    assert_eq!(
        second.token, first.token,
        "the holder stayed, but its token changed"
    );
    assert_eq!(
        after.acquired_at, before.acquired_at,
        "the holder stayed, but `acquired_at` changed"
    );
}

async fn acquiring_again_keeps_the_token_and_the_time(a: Contender, _: Contender) {
    stays(&a, || a.acquires(long(), "its own lock again")).await;
}

async fn renewing_keeps_the_token_and_the_time(a: Contender, _: Contender) {
    stays(&a, || a.renews(long(), "its own lock")).await;
}

async fn tokens_rise_after_releases(a: Contender, b: Contender) {
    let Some(mut last) = a.token(&a.acquires(long(), "a free lock").await) else {
        return;
    };
    let mut holder = &a;
    for next in [&a, &b, &b, &a] {
        holder.releases().await;
        last = higher(
            &next.waits_for("a lock that was released").await,
            last,
            "a release",
        );
        holder = next;
    }
}

async fn tokens_rise_after_an_expiry(a: Contender, b: Contender) {
    if let Some(last) = a.token(&a.acquires(short(), "a free lock").await) {
        higher(&b.waits_for("a lock that A let expire").await, last, "an expiry");
    }
}

async fn tokens_rise_after_a_deletion(a: Contender, b: Contender) {
    let Some(mut last) = a.token(&a.acquires(short(), "a free lock").await) else {
        return;
    };
    // Contenders may wait until a deleted lock would have expired, so it is never held for long. Shortening it would not do, because
    // they may miss the last write before the deletion.
    for next in [&b, &a] {
        if a.delete_record().await {
            let grant = next.waits_with(short(), "a lock whose record was deleted").await;
            last = higher(&grant, last, "a deletion");
        }
    }
}

async fn the_state_shows_the_token(a: Contender, _: Contender) {
    let grant = a.acquires(long(), "a free lock").await;
    if a.token(&grant).is_some() {
        assert_eq!(
            a.holds().await.token,
            grant.token,
            "`lock_state` shows another token than the grant"
        );
    }
}
