//! The methods of Flamingock's `CommunityLockService`, on any [`LockService`].
//!
//! Flamingock is a Java tool. Its keys, owners and leases are called streams, instance ids and TTLs elsewhere in this crate.

use std::fmt;

use super::{
    error::{LockError, NotHeld},
    service::{Grant, LockService, LockState},
    types::{InstanceId, StreamName, Ttl},
};

/// A lock service with the methods of Flamingock's `CommunityLockService`.
///
/// ```
/// # use leasewarden::{InstanceId, StreamName, Ttl, lock::{InMemoryLockService, flamingock::Flamingock}};
/// # #[tokio::main(flavor = "current_thread")]
/// # async fn main() -> Result<(), Box<dyn std::error::Error>> {
/// let locks = Flamingock::new(InMemoryLockService::new());
/// let (key, lease) = (StreamName::new("migrations")?, Ttl::from_secs(60)?);
/// let (ours, theirs) = (InstanceId::new("ours")?, InstanceId::new("theirs")?);
///
/// locks.upsert(&key, &ours, lease).await?;
/// let error = locks.upsert(&key, &theirs, lease).await.unwrap_err();
/// assert!(error.to_string().starts_with("held by ours since "));
/// locks.release_lock(&key, &ours).await;
/// locks.upsert(&key, &theirs, lease).await?;
/// # Ok(()) }
/// ```
#[derive(Clone)]
pub struct Flamingock<S>(S);

impl<S: LockService> Flamingock<S> {
    /// Uses the locks of `service`.
    pub fn new(service: S) -> Self {
        Self(service)
    }

    /// Acquires the lock. It (a) refreshes the owner's own lock, even if it has expired, (b) takes over another owner's expired
    /// lock, (c) refuses if another owner holds the lock, and (d) creates a missing lock.
    ///
    /// # Errors
    /// [`LockError::Held`] in case (c). After [`LockError::Unknown`], ask again before you act.
    pub async fn upsert(&self, key: &StreamName, owner: &InstanceId, lease: Ttl) -> Result<Grant, LockError> {
        self.0.try_acquire(key, owner, lease).await
    }

    /// Extends the owner's lock. If it has expired and nobody took it, the owner gets it again.
    ///
    /// # Errors
    /// [`LockError::Held`] if another owner holds the lock, or [`LockError::NotHeld`] if nobody does.
    pub async fn extend_lock(
        &self,
        key: &StreamName,
        owner: &InstanceId,
        lease: Ttl,
    ) -> Result<Grant, LockError> {
        match self.0.renew(key, owner, lease).await {
            Err(LockError::NotHeld(NotHeld::Expired)) => self.0.try_acquire(key, owner, lease).await,
            answer => answer,
        }
    }

    /// The lock's record, even if it has expired. `None` if there is none.
    ///
    /// # Errors
    /// As for [`LockService::record`].
    pub async fn lock_info(&self, key: &StreamName) -> Result<Option<LockState>, LockError> {
        self.0.record(key).await
    }

    /// Releases the owner's lock. It never fails: a problem is logged, and the lock expires after its TTL.
    pub async fn release_lock(&self, key: &StreamName, owner: &InstanceId) {
        if let Err(error) = self.0.release(key, owner).await {
            tracing::warn!(
                target: crate::support::telemetry::LOCK, stream = %key, instance = %owner, %error,
                "could not release the lock; it will expire"
            );
        }
    }
}

impl<S> fmt::Debug for Flamingock<S> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Flamingock").finish_non_exhaustive()
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;
    use crate::lock::{InMemoryLockService, ManualClock};

    #[tokio::test]
    async fn extend_lock_takes_an_expired_lock_again_but_not_a_free_one() {
        let clock = ManualClock::new();
        let locks = Flamingock::new(InMemoryLockService::with_clock(clock.clone()));
        let (key, lease) = (
            StreamName::new("migrations").unwrap(),
            Ttl::from_secs(60).unwrap(),
        );
        let [ours, theirs] = ["ours", "theirs"].map(|id| InstanceId::new(id).unwrap());

        let free = locks.extend_lock(&key, &ours, lease).await.unwrap_err();
        assert_eq!(free, LockError::NotHeld(NotHeld::Released));
        locks.upsert(&key, &ours, lease).await.unwrap();
        clock.advance(Duration::from_secs(60));
        assert!(locks.lock_info(&key).await.unwrap().unwrap().expired);
        locks.extend_lock(&key, &ours, lease).await.unwrap();
        clock.advance(Duration::from_secs(60));
        locks.upsert(&key, &theirs, lease).await.unwrap();
        let taken = locks.extend_lock(&key, &ours, lease).await.unwrap_err();
        assert!(matches!(taken, LockError::Held { holder, .. } if holder == "theirs"));
    }

    #[tokio::test]
    async fn release_lock_frees_only_the_owners_lock() {
        let locks = Flamingock::new(InMemoryLockService::with_clock(ManualClock::new()));
        let key = StreamName::new("migrations").unwrap();
        let [ours, theirs] = ["ours", "theirs"].map(|id| InstanceId::new(id).unwrap());
        locks.upsert(&key, &ours, Ttl::DEFAULT).await.unwrap();

        locks.release_lock(&key, &theirs).await;
        assert_eq!(locks.lock_info(&key).await.unwrap().unwrap().holder, "ours");
        locks.release_lock(&key, &ours).await;
        assert_eq!(locks.lock_info(&key).await.unwrap(), None);
    }
}
