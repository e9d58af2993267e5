//! The [`LockService`] trait and its answers.

use std::{
    sync::Arc,
    time::{Duration, SystemTime},
};

use async_trait::async_trait;

use super::{
    backend::Notes,
    clock::{Clock, Moment, SystemClock},
    error::LockError,
    request::{LockRequest, Operation},
    types::{FencingToken, InstanceId, StreamName, Ttl},
};

/// One lock for each stream. At most one instance holds it at a time.
///
/// Most programs need not call it: [`LeaderElector::lead`](crate::LeaderElector::lead) acquires, renews and releases the lock for
/// them. If you call it yourself, renew the lock before the [`Grant`] ends, and stop when it ends:
///
/// ```
/// # #[tokio::main(flavor = "current_thread")]
/// # async fn main() -> Result<(), Box<dyn std::error::Error>> {
/// use leasewarden::{InstanceId, LockService, StreamName, Ttl, lock::InMemoryLockService};
///
/// let locks = InMemoryLockService::new(); // or another lock service
/// let (stream, instance) = (StreamName::new("orders")?, InstanceId::unique("my-pod")?);
///
/// let mut grant = locks.try_acquire(&stream, &instance, Ttl::DEFAULT).await?;
/// assert!(locks.clock().now() < grant.valid_until); // this instance holds the lock
/// grant = locks.renew(&stream, &instance, Ttl::DEFAULT).await?;
/// locks.release(&stream, &instance).await?;
/// # Ok(()) }
/// ```
///
/// Each call makes one attempt, and returns after a limited time. If you come from FlowWarden, whose methods return a boolean,
/// use `result.is_ok()`.
///
/// # Cancellation
/// If you drop a call, its request may or may not have been applied, as if the reply was lost. Call again, or call
/// [`release`](Self::release).
///
/// # Write your own
/// Implement this trait to keep locks in another store. [An
/// example](https://github.com/leasewarden/leasewarden/blob/main/examples/custom_lock_service.rs) and [a
/// guide](https://github.com/leasewarden/leasewarden/blob/main/docs/testkit.md) show how, and the feature `testkit` has tests for it.
///
/// The methods are `async`. Their signatures look complicated here because of [`async_trait`](macro@async_trait). With this
/// attribute, you can write
/// `async fn try_acquire(&self, stream: &StreamName, instance: &InstanceId, ttl: Ttl) -> Result<Grant, LockError>`.
///
/// Do not block in them. [`LeaderElector`](crate::LeaderElector) calls them on the thread that renews the locks of all streams. Run
/// code that blocks with [`spawn_blocking`](tokio::task::spawn_blocking).
#[async_trait]
pub trait LockService: Send + Sync {
    /// Acquires the lock if it is free, expired, or already held by `instance`. It does not wait for another holder.
    ///
    /// # Errors
    /// [`LockError::Held`] if another instance holds it. After [`LockError::Unknown`], this instance may hold it, so call again, or call
    /// [`release`](Self::release).
    async fn try_acquire(
        &self,
        stream: &StreamName,
        instance: &InstanceId,
        ttl: Ttl,
    ) -> Result<Grant, LockError>;

    /// Extends a lock that `instance` holds and that has not expired. Call it after a third of the TTL.
    ///
    /// If `ttl` is shorter than before, it applies from this call on, even if there is no answer. If the grant has a new token, `instance`
    /// had lost the lock in the meantime, for example because another process uses the same id.
    ///
    /// # Errors
    /// [`LockError::NotHeld`] or [`LockError::Held`] if `instance` does not hold it any more. After [`LockError::Unknown`], the last grant
    /// is still valid until its end, so try again.
    async fn renew(&self, stream: &StreamName, instance: &InstanceId, ttl: Ttl) -> Result<Grant, LockError>;

    /// Frees the lock if `instance` holds it. Otherwise it changes nothing, and succeeds too.
    ///
    /// The lock counts as lost as soon as you call this, whatever the answer.
    ///
    /// # Errors
    /// [`LockError::Unknown`] if the lock may still be held. It then expires after its TTL.
    async fn release(&self, stream: &StreamName, instance: &InstanceId) -> Result<(), LockError>;

    /// Acquires, renews or releases a lock, and tells the store more than the methods above can. Returns the grant, or `None` after a
    /// release.
    ///
    /// [`LeaderElector::lead`](crate::LeaderElector::lead) changes locks only through this method. By default, it calls the method for the
    /// request's operation, so implement it only if you use the hints. If your service wraps another one, forward this call, and repeat
    /// here any behaviour that you add to the methods above.
    ///
    /// # Errors
    /// As for the method of the operation.
    async fn lock_request(&self, request: LockRequest<'_>) -> Result<Option<Grant>, LockError> {
        let LockRequest {
            stream,
            instance,
            ttl,
            ..
        } = request;
        match request.operation {
            Operation::Acquire => self.try_acquire(stream, instance, ttl).await.map(Some),
            Operation::Renew => self.renew(stream, instance, ttl).await.map(Some),
            Operation::Release => self.release(stream, instance).await.map(|()| None),
        }
    }

    /// Whether a call of this process may have acquired the lock for `instance`, or may still do so. This sends no request.
    ///
    /// If a standby gives up after an unanswered call, it calls [`release`](Self::release) only if this returns true. The default is true.
    async fn may_hold(&self, stream: &StreamName, instance: &InstanceId) -> bool {
        let _ = (stream, instance);
        true
    }

    /// Reads the lock's record, even if it has expired. `None` if the lock was released, or never acquired.
    ///
    /// # Errors
    /// [`LockError::Unknown`] if it could not be read.
    async fn record(&self, stream: &StreamName) -> Result<Option<LockState>, LockError>;

    /// Reads who holds the lock now. `None` if nobody does.
    ///
    /// # Errors
    /// As for [`record`](Self::record).
    async fn lock_state(&self, stream: &StreamName) -> Result<Option<LockState>, LockError> {
        Ok(self.record(stream).await?.filter(|state| !state.expired))
    }

    /// Waits until it is worth asking again, because `instance` may now get a different answer. `held` says whether its last
    /// answer was a grant.
    ///
    /// This is only a hint. It may complete late, or without a change. But it must not miss a change that happened before the
    /// call. The default is for stores that cannot notify: it completes after a second for a standby, and never for a holder.
    async fn changed(&self, stream: &StreamName, instance: &InstanceId, held: bool) {
        let _ = (stream, instance);
        if held {
            std::future::pending::<()>().await;
        }
        tokio::time::sleep(Duration::from_secs(1)).await;
    }

    /// The clock that [`Grant::valid_until`] refers to.
    fn clock(&self) -> &dyn Clock {
        &SystemClock
    }

    /// The storage in which replicas leave notes for each other. [Spreading, transfers and
    /// pauses](https://github.com/leasewarden/leasewarden/blob/main/docs/spread.md) need it, and so does a minimum hold that
    /// outlasts a crash. If your service wraps another one, forward this call, **unless your service renames streams**: this library
    /// also reads locks through the result, and would use the original names. The default is `None`, and leader election works without notes.
    fn notes(&self) -> Option<Notes> {
        None
    }
}

/// Permission to act as the holder of a lock, until [`valid_until`](Self::valid_until).
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct Grant {
    /// When the request that acquired or renewed the lock was first sent. The next renewal is due a third of the TTL later.
    pub sent: Moment,
    /// When the holder must stop, on the lock service's [`clock`](LockService::clock).
    pub valid_until: Moment,
    /// Higher for each new holder. `None` if the store has no fencing tokens.
    pub token: Option<FencingToken>,
}

impl Grant {
    /// Creates the grant for a request that was first sent at `sent`. It is valid for the [holder's share](Ttl::holder_share) of the
    /// TTL.
    ///
    /// Read the clock before you send the request. If you count from the reply, a slow reply can cause two holders.
    ///
    /// ```
    /// # use leasewarden::{FencingToken, Grant, Ttl, lock::{Clock, SystemClock}};
    /// let sent = SystemClock.now();
    /// let token = 7; // in your code: send the request, and get a token from your store
    /// let grant = Grant::new(sent, Ttl::DEFAULT, FencingToken::new(token));
    /// assert_eq!(grant.valid_until, sent + Ttl::DEFAULT.holder_share());
    /// ```
    pub fn new(sent: Moment, ttl: Ttl, token: Option<FencingToken>) -> Self {
        Self {
            sent,
            valid_until: sent + ttl.holder_share(),
            token,
        }
    }
}

/// A lock's record, for people and dashboards. Do not use it to decide whether you hold the lock: only a [`Grant`] or a
/// [`Leadership`](crate::Leadership) says that.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct LockState {
    /// The holder's instance id.
    pub holder: String,
    /// When it acquired the lock, if known.
    pub acquired_at: Option<SystemTime>,
    /// When the lock expires unless it is renewed, if known.
    pub expires_at: Option<SystemTime>,
    /// The holder's fencing token, if the store has one.
    pub token: Option<FencingToken>,
    /// Whether the lock has expired, so that another instance may take it.
    pub expired: bool,
}

impl LockState {
    /// Creates the record of a lock that `holder` holds. Then set the fields that your store knows.
    ///
    /// ```
    /// # use leasewarden::{FencingToken, LockState};
    /// let mut state = LockState::new("my-pod_1f0c");
    /// state.token = FencingToken::new(7);
    /// ```
    pub fn new(holder: impl Into<String>) -> Self {
        Self {
            holder: holder.into(),
            acquired_at: None,
            expires_at: None,
            token: None,
            expired: false,
        }
    }
}

#[async_trait]
impl<S: LockService + ?Sized> LockService for Arc<S> {
    async fn try_acquire(
        &self,
        stream: &StreamName,
        instance: &InstanceId,
        ttl: Ttl,
    ) -> Result<Grant, LockError> {
        (**self).try_acquire(stream, instance, ttl).await
    }

    async fn renew(&self, stream: &StreamName, instance: &InstanceId, ttl: Ttl) -> Result<Grant, LockError> {
        (**self).renew(stream, instance, ttl).await
    }

    async fn release(&self, stream: &StreamName, instance: &InstanceId) -> Result<(), LockError> {
        (**self).release(stream, instance).await
    }

    async fn lock_request(&self, request: LockRequest<'_>) -> Result<Option<Grant>, LockError> {
        (**self).lock_request(request).await
    }

    async fn may_hold(&self, stream: &StreamName, instance: &InstanceId) -> bool {
        (**self).may_hold(stream, instance).await
    }

    async fn record(&self, stream: &StreamName) -> Result<Option<LockState>, LockError> {
        (**self).record(stream).await
    }

    async fn lock_state(&self, stream: &StreamName) -> Result<Option<LockState>, LockError> {
        (**self).lock_state(stream).await
    }

    async fn changed(&self, stream: &StreamName, instance: &InstanceId, held: bool) {
        (**self).changed(stream, instance, held).await;
    }

    fn clock(&self) -> &dyn Clock {
        (**self).clock()
    }

    fn notes(&self) -> Option<Notes> {
        (**self).notes()
    }
}
