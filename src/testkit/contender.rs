//! A contender in a case: an instance id on one of the two services. Its methods fail with a message that explains the broken
//! rule.
//!
//! No case depends on a fast machine. A lock that must stay held has a [`long`] TTL. A lock that must expire has a [`short`] one,
//! and is waited for with [`PATIENCE`].

use std::{
    fmt,
    sync::{Arc, OnceLock},
    time::Duration,
};

use tokio::time::{Instant, sleep, timeout};

use super::Contract;
use crate::lock::{
    FencingToken, Grant, InstanceId, LockError, LockRequest, LockService, LockState, Moment, Operation,
    StreamName, Ttl, granted,
};

/// How long a service may take for a call, or to grant a lock that has expired.
pub(super) const PATIENCE: Duration = Duration::from_secs(60);

/// How often a waiting contender asks for the lock.
const POLL: Duration = Duration::from_millis(100);

/// A TTL that is longer than any case.
pub(super) fn long() -> Ttl {
    seconds(300)
}

/// A TTL that is short enough to wait for.
pub(super) fn short() -> Ttl {
    seconds(2)
}

pub(super) fn seconds(seconds: u64) -> Ttl {
    Ttl::from_secs(seconds).expect("the kit's TTLs are valid")
}

/// An instance that competes for one lock.
#[derive(Clone)]
pub(super) struct Contender {
    name: String,
    pub(super) id: InstanceId,
    pub(super) stream: StreamName,
    process: usize,
    contract: Arc<Contract>,
    /// Why the case cannot be run. All contenders of a case share this.
    pub(super) skipped: Arc<OnceLock<&'static str>>,
}

impl fmt::Display for Contender {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.name)
    }
}

impl Contender {
    /// A, on a stream that nobody has used.
    pub(super) fn new(contract: Arc<Contract>) -> Self {
        let stream = format!("testkit-{}", uuid::Uuid::new_v4().simple());
        Self {
            name: "A".to_owned(),
            id: InstanceId::unique("A").expect("the kit's ids are valid"),
            stream: StreamName::new(stream).expect("the kit's names are valid"),
            process: 0,
            contract,
            skipped: Arc::default(),
        }
    }

    /// Another instance in the other process, for the same lock.
    pub(super) fn another(&self, name: &str) -> Self {
        self.with_id(name, InstanceId::unique(name).expect("the kit's ids are valid"))
    }

    /// An instance with this id in the other process, for the same lock.
    pub(super) fn with_id(&self, name: &str, id: InstanceId) -> Self {
        Self {
            name: name.to_owned(),
            id,
            process: 1 - self.process,
            ..self.clone()
        }
    }

    /// The same instance, for a lock whose name ends with `name`.
    pub(super) fn on(&self, name: &str) -> Self {
        let stream = format!("{}-{name}", self.stream);
        Self {
            stream: StreamName::new(stream).expect("the kit's names are valid"),
            ..self.clone()
        }
    }

    pub(super) fn service(&self) -> &Arc<dyn LockService> {
        &self.contract.services[self.process]
    }

    pub(super) fn now(&self) -> Moment {
        self.service().clock().now()
    }

    /// Lets time pass.
    pub(super) async fn pass(&self, time: Duration) {
        match &self.contract.clock {
            None => sleep(time).await,
            Some(clock) => {
                clock.advance(time);
                tokio::task::yield_now().await; // lets tasks run that slept on the clock
            }
        }
    }

    /// The case cannot be run, so its result does not count.
    pub(super) fn skip(&self, why: &'static str) {
        self.skipped.get_or_init(|| why);
    }

    /// The grant's token. Without one, the case is skipped.
    pub(super) fn token(&self, grant: &Grant) -> Option<FencingToken> {
        if grant.token.is_none() {
            self.skip("the service has no fencing tokens");
        }
        grant.token
    }

    /// Deletes the lock's record without the services. Returns false if `Contract::delete` was not called.
    pub(super) async fn delete_record(&self) -> bool {
        match &self.contract.delete {
            Some(delete) => delete(self.stream.clone()).await,
            None => self.skip("`Contract::delete` was not called"),
        }
        self.contract.delete.is_some()
    }

    /// Repeats a call until the answer is known, as every caller has to.
    pub(super) async fn ask<T, F>(&self, what: &str, call: impl Fn() -> F) -> Result<T, LockError>
    where
        F: Future<Output = Result<T, LockError>>,
    {
        let start = Instant::now();
        loop {
            match timeout(PATIENCE, call()).await {
                Err(elapsed) => {
                    panic!("{self} called {what}, and got no answer within {PATIENCE:?}: {elapsed}")
                }
                Ok(Err(LockError::Unknown(why))) => {
                    let asked = start.elapsed();
                    assert!(
                        asked < PATIENCE,
                        "{self} called {what} again and again for {asked:?}, and got: {why}"
                    );
                    sleep(POLL).await;
                }
                Ok(answer) => return answer,
            }
        }
    }

    /// The first process sends requests, as an elector does. The second one calls the single methods. Both must change the same lock.
    async fn change(&self, operation: Operation, ttl: Ttl) -> Result<Option<Grant>, LockError> {
        let (service, stream, id) = (self.service(), &self.stream, &self.id);
        match (self.process, operation) {
            (0, _) => {
                service
                    .lock_request(LockRequest::new(operation, stream, id, ttl))
                    .await
            }
            (_, Operation::Acquire) => service.try_acquire(stream, id, ttl).await.map(Some),
            (_, Operation::Renew) => service.renew(stream, id, ttl).await.map(Some),
            (_, Operation::Release) => service.release(stream, id).await.map(|()| None),
        }
    }

    pub(super) async fn acquire(&self, ttl: Ttl) -> Result<Grant, LockError> {
        granted(
            self.ask("try_acquire", || self.change(Operation::Acquire, ttl))
                .await,
        )
    }

    pub(super) async fn renew(&self, ttl: Ttl) -> Result<Grant, LockError> {
        granted(self.ask("renew", || self.change(Operation::Renew, ttl)).await)
    }

    /// Releases, which always succeeds.
    pub(super) async fn releases(&self) {
        let answer = self
            .ask("release", || self.change(Operation::Release, long()))
            .await;
        answer.unwrap_or_else(|error| panic!("{self}'s release failed: {error}"));
    }

    pub(super) async fn record(&self) -> Option<LockState> {
        let answer = self.ask("record", || self.service().record(&self.stream)).await;
        answer.unwrap_or_else(|error| panic!("{self} could not read the record: {error}"))
    }

    pub(super) async fn state(&self) -> Option<LockState> {
        let answer = self
            .ask("lock_state", || self.service().lock_state(&self.stream))
            .await;
        answer.unwrap_or_else(|error| panic!("{self} could not read the state: {error}"))
    }

    /// Acquires a lock. Fails the case if the service refuses.
    pub(super) async fn acquires(&self, ttl: Ttl, what: &str) -> Grant {
        self.granted(&format!("acquired {what}"), self.acquire(ttl).await)
    }

    /// Renews a lock. Fails the case if the service refuses.
    pub(super) async fn renews(&self, ttl: Ttl, what: &str) -> Grant {
        self.granted(&format!("renewed {what}"), self.renew(ttl).await)
    }

    /// Renews its lock with the [`short`] TTL. `None` if that TTL was over before the answer came.
    pub(super) async fn shortens(&self) -> Option<Grant> {
        let over = self.now() + short().holder_share();
        match self.renew(short()).await {
            Err(LockError::NotHeld(_)) if self.now() >= over => None,
            answer => Some(self.granted("renewed its own lock with a shorter TTL", answer)),
        }
    }

    /// Tries to acquire a lock. Fails the case if the service grants it.
    pub(super) async fn cannot_acquire(&self, what: &str) -> LockError {
        self.refused(&format!("acquired {what}"), self.acquire(long()).await)
    }

    /// Tries to renew a lock. Fails the case if the service grants it.
    pub(super) async fn cannot_renew(&self, what: &str) -> LockError {
        self.refused(&format!("renewed {what}"), self.renew(long()).await)
    }

    pub(super) fn granted(&self, did: &str, answer: Result<Grant, LockError>) -> Grant {
        answer.unwrap_or_else(|error| panic!("{self} {did}. This must succeed, but the answer was: {error}"))
    }

    pub(super) fn refused(&self, did: &str, answer: Result<Grant, LockError>) -> LockError {
        match answer {
            Err(error) if error.is_definite() => error,
            Err(error) => {
                panic!("{self} {did}. The answer must be `Held` or `NotHeld`, but it was: {error:?}")
            }
            Ok(grant) => panic!("{self} {did}. This must be refused, but it got a {grant:?}"),
        }
    }

    /// Acquires a lock that will be free soon.
    pub(super) async fn waits_for(&self, what: &str) -> Grant {
        self.waits_with(long(), what).await
    }

    /// Acquires a lock that will be free soon, with this TTL.
    pub(super) async fn waits_with(&self, ttl: Ttl, what: &str) -> Grant {
        let start = self.now();
        loop {
            match self.acquire(ttl).await {
                Ok(grant) => return grant,
                Err(error) if self.now().since(start) > PATIENCE => {
                    panic!("{self} waited for {what} for {PATIENCE:?}, but still got: {error}")
                }
                Err(_) => self.pass(POLL).await,
            }
        }
    }

    /// Waits until a condition is true.
    pub(super) async fn waits_until<F: Future<Output = bool>>(&self, what: &str, look: impl Fn() -> F) {
        let start = self.now();
        while !look().await {
            let waited = self.now().since(start);
            assert!(waited < PATIENCE, "{self} waited until {what}, for {waited:?}");
            self.pass(POLL).await;
        }
    }

    /// Checks that the other process sees this instance as the holder.
    pub(super) async fn holds(&self) -> LockState {
        let seen = self.another("a reader").state().await;
        match seen {
            Some(state) if state.holder == self.id.as_str() => state,
            other => panic!("{} holds the lock, but `lock_state` shows {other:?}", self.id),
        }
    }

    /// Checks that a refusal names this instance.
    pub(super) fn is_named_by(&self, error: &LockError) {
        assert!(
            matches!(error, LockError::Held { holder, .. } if *holder == self.id.as_str()),
            "{} holds the lock, and the error must say so. It was: {error:?}",
            self.id
        );
    }
}
