//! Flamingock's `CommunityLockService`: `upsert` with its cases (a) to (d), `extendLock`, `releaseLock` and `getLockInfo`.

use std::sync::Arc;

use crate::{
    lock::{Grant, LockError, LockService, Ttl, flamingock::Flamingock},
    testkit::contender::{Contender, long, short},
};

super::cases! { "Flamingock":
    upsert_inserts_a_missing_lock,
    upsert_refreshes_the_owners_lock,
    upsert_refreshes_the_owners_expired_lock,
    upsert_takes_over_an_expired_lock,
    upsert_of_anothers_lock_names_the_holder,
    extend_lock_keeps_the_owners_lock,
    extend_lock_takes_an_expired_lock_again,
    extend_lock_of_anothers_lock_is_an_error,
    extend_lock_of_a_free_lock_is_an_error,
    release_lock_frees_the_owners_lock,
    release_lock_does_not_free_anothers_lock,
    lock_info_shows_an_expired_record,
    lock_info_of_a_free_lock_is_none,
}

impl Contender {
    fn flamingock(&self) -> Flamingock<Arc<dyn LockService>> {
        Flamingock::new(Arc::clone(self.service()))
    }

    async fn upsert(&self, lease: Ttl) -> Result<Grant, LockError> {
        let locks = self.flamingock();
        self.ask("upsert", || locks.upsert(&self.stream, &self.id, lease))
            .await
    }

    async fn upserts(&self, lease: Ttl, what: &str) {
        self.granted(&format!("upserted {what}"), self.upsert(lease).await);
    }

    async fn extend_lock(&self) -> Result<Grant, LockError> {
        let locks = self.flamingock();
        self.ask("extendLock", || locks.extend_lock(&self.stream, &self.id, long()))
            .await
    }

    /// Makes the same call as [`Flamingock::release_lock`], but retries it after `LockError::Unknown`. That method only logs the error, so a case
    /// would go on while the lock may still be held.
    async fn release_lock(&self) {
        let release = || self.service().release(&self.stream, &self.id);
        let _ = self.ask("releaseLock", release).await;
    }
}

async fn upsert_inserts_a_missing_lock(a: Contender, b: Contender) {
    a.upserts(long(), "a missing lock").await;
    let owner = b.record().await.map(|record| record.holder);
    assert_eq!(
        owner.as_deref(),
        Some(a.id.as_str()),
        "the record shows another owner"
    );
}

async fn upsert_refreshes_the_owners_lock(a: Contender, b: Contender) {
    a.upserts(short(), "a missing lock").await;
    let before = b.record().await.map(|record| record.expires_at);
    a.upserts(long(), "its own lock").await;
    let after = b.record().await.map(|record| record.expires_at);
    assert!(
        after > before,
        "a longer lease moved the expiry from {before:?} to {after:?}"
    );
}

async fn upsert_refreshes_the_owners_expired_lock(a: Contender, b: Contender) {
    a.upserts(short(), "a missing lock").await;
    a.pass(short().as_duration() * 2).await;
    a.upserts(long(), "its own expired lock").await;
    b.refused("upserted a lock that A refreshed", b.upsert(long()).await);
}

async fn upsert_takes_over_an_expired_lock(a: Contender, b: Contender) {
    a.upserts(short(), "a missing lock").await;
    b.waits_until("upsert takes over an expired lock", || async {
        b.upsert(long()).await.is_ok()
    })
    .await;
    a.refused("upserted a lock that B took over", a.upsert(long()).await);
}

async fn upsert_of_anothers_lock_names_the_holder(a: Contender, b: Contender) {
    a.upserts(long(), "a missing lock").await;
    let error = b.refused("upserted a lock that A holds", b.upsert(long()).await);
    a.is_named_by(&error);
    let now = b.service().clock().wall();
    assert!(
        matches!(error, LockError::Held { expires_at, .. } if expires_at.is_none_or(|at| at > now)),
        "the lock has not expired at {now:?}: {error:?}"
    );
}

async fn extend_lock_keeps_the_owners_lock(a: Contender, b: Contender) {
    a.upserts(long(), "a missing lock").await;
    a.granted("extended its own lock", a.extend_lock().await);
    b.refused("upserted a lock that A extended", b.upsert(long()).await);
}

async fn extend_lock_takes_an_expired_lock_again(a: Contender, b: Contender) {
    a.upserts(short(), "a missing lock").await;
    a.pass(short().as_duration() * 2).await;
    a.granted("extended its own expired lock", a.extend_lock().await);
    b.refused("upserted a lock that A extended", b.upsert(long()).await);
}

async fn extend_lock_of_anothers_lock_is_an_error(a: Contender, b: Contender) {
    a.upserts(long(), "a missing lock").await;
    let error = b.refused("extended a lock that A holds", b.extend_lock().await);
    a.is_named_by(&error);
}

async fn extend_lock_of_a_free_lock_is_an_error(a: Contender, _: Contender) {
    a.refused("extended a missing lock", a.extend_lock().await);
    a.upserts(long(), "a missing lock").await;
    a.release_lock().await;
    a.refused("extended a lock that it released", a.extend_lock().await);
}

async fn release_lock_frees_the_owners_lock(a: Contender, b: Contender) {
    a.upserts(long(), "a missing lock").await;
    a.release_lock().await;
    b.waits_for("a lock that A released").await;
}

async fn release_lock_does_not_free_anothers_lock(a: Contender, b: Contender) {
    a.upserts(long(), "a missing lock").await;
    let before = a.holds().await;
    b.release_lock().await;
    assert_eq!(a.holds().await, before, "B's releaseLock changed A's lock");
}

async fn lock_info_shows_an_expired_record(a: Contender, b: Contender) {
    a.upserts(short(), "a missing lock").await;
    b.waits_until("the record says that it has expired", || async {
        let record = b.record().await;
        let record = record.unwrap_or_else(|| panic!("nobody released the lock, but its record is gone"));
        assert_eq!(record.holder, a.id.as_str(), "the record shows another owner");
        record.expired
    })
    .await;
}

async fn lock_info_of_a_free_lock_is_none(a: Contender, b: Contender) {
    assert_eq!(b.record().await, None, "nobody ever held the lock");
    a.upserts(long(), "a missing lock").await;
    a.release_lock().await;
    assert_eq!(b.record().await, None, "the lock was released");
}
