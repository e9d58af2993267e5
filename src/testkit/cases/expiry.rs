//! A lock expires neither too early for a contender nor too late for its holder, and an expired grant never becomes valid again.

use std::time::Duration;

use crate::{
    lock::{LockError, Ttl},
    testkit::contender::{Contender, long, seconds, short},
};

super::cases! { "Leasewarden":
    a_lock_is_never_granted_before_it_expires,
    a_grant_ends_before_a_contender_may_take_the_lock,
    renewing_an_expired_lock_is_refused,
    an_expired_grant_never_becomes_valid_again,
    a_renewal_extends_the_lock,
    a_shorter_ttl_applies_at_once,
    huge_ttls_do_not_overflow,
}

async fn a_lock_is_never_granted_before_it_expires(a: Contender, b: Contender) {
    // A store may round the odd ones up, but not down.
    for millis in [900, 1500, 2000] {
        let (a, b) = (a.on(&millis.to_string()), b.on(&millis.to_string()));
        let ttl = Ttl::new(Duration::from_millis(millis)).unwrap_or_default();
        let sent = a.now();
        a.acquires(ttl, "a free lock").await;
        b.waits_for("a lock that A let expire").await;
        let passed = a.now().since(sent);
        // Two good clocks differ by less than 1 %.
        assert!(
            passed >= ttl.as_duration() * 99 / 100,
            "B was granted A's lock after {passed:?}, but its TTL was {ttl}"
        );
    }
}

async fn a_grant_ends_before_a_contender_may_take_the_lock(a: Contender, b: Contender) {
    let grant = a.acquires(short(), "a free lock").await;
    b.waits_for("a lock that A let expire").await;
    let left = grant.valid_until.since(a.now());
    assert!(
        left.is_zero(),
        "B was granted the lock, but A may act for another {left:?}"
    );
}

async fn renewing_an_expired_lock_is_refused(a: Contender, _: Contender) {
    a.acquires(short(), "a free lock").await;
    a.pass(short().as_duration() * 2).await;
    let error = a.cannot_renew("its own lock, which has expired").await;
    assert!(
        matches!(error, LockError::NotHeld(_)),
        "nobody took the lock, but: {error:?}"
    );
}

/// The holder has stopped because its grant had expired. The next grant must have a new token.
async fn an_expired_grant_never_becomes_valid_again(a: Contender, _: Contender) {
    let grant = a.acquires(short(), "a free lock").await;
    // Wait only until the grant has expired. Its record expires a little later.
    a.pass(grant.valid_until.since(a.now()).min(short().as_duration()))
        .await;
    a.cannot_renew("its own lock just after the grant was over").await;
    let next = a.acquires(long(), "its own lock, which has expired").await;
    assert!(
        grant.token.is_none() || next.token > grant.token,
        "the token of the new grant must be higher: {:?} after {:?}",
        next.token,
        grant.token
    );
}

async fn a_renewal_extends_the_lock(a: Contender, b: Contender) {
    // A stalled machine may renew too late. Then the next TTL is longer.
    for ttl in [2, 4, 8, 16, 32] {
        let (a, b, ttl) = (a.on(&ttl.to_string()), b.on(&ttl.to_string()), seconds(ttl));
        let first = a.acquires(ttl, "a free lock").await;
        let answer = a.renew(long()).await;
        if answer.is_err() && a.now() >= first.valid_until {
            continue;
        }
        let renewed = a.granted("renewed its own lock", answer);
        assert!(
            renewed.valid_until > first.valid_until,
            "the renewal did not extend the grant"
        );
        a.pass(ttl.as_duration() * 3 / 2).await;
        b.cannot_acquire("a lock that A renewed, after its first TTL")
            .await;
        return;
    }
    a.skip("the machine was too slow to renew a lock in time");
}

async fn a_shorter_ttl_applies_at_once(a: Contender, b: Contender) {
    a.acquires(long(), "a free lock").await;
    let shorter = a.shortens().await;
    let left = shorter.map_or(Duration::ZERO, |grant| grant.valid_until.since(a.now()));
    assert!(
        left <= short().as_duration(),
        "renewed for {}, but valid for {left:?}",
        short()
    );
    b.waits_for("a lock that A renewed with a shorter TTL").await;
}

async fn huge_ttls_do_not_overflow(a: Contender, b: Contender) {
    for ttl in [seconds(10 * 365 * 24 * 3600), Ttl::MAX] {
        let (a, b) = (a.on(&ttl.to_string()), b.on(&ttl.to_string()));
        let half = ttl.as_duration() / 2;
        let grant = a.acquires(ttl, "a free lock for years").await;
        let left = grant.valid_until.since(a.now());
        assert!(left > half, "acquired for {ttl}, but valid for {left:?}");
        let expires = a.holds().await.expires_at;
        let far = a.service().clock().wall() + half;
        assert!(
            expires.is_none_or(|at| at > far),
            "acquired for {ttl}, but shown until {expires:?}"
        );
        b.cannot_acquire("a lock that A holds for years").await;
        a.renews(long(), "its own lock with a shorter TTL").await;
    }
}
