//! A wrapper that passes `lock_request` on must not forget there what it adds to the other methods.

use async_trait::async_trait;
use leasewarden::{
    Grant, InstanceId, LockError, LockService, LockState, StreamName, Ttl,
    lock::{InMemoryLockService, LockRequest},
    testkit::Contract,
};

struct Prefixed {
    inner: InMemoryLockService,
    forgets_requests: bool,
}

fn prefixed(stream: &StreamName) -> StreamName {
    StreamName::new(format!("shop/{stream}")).unwrap()
}

#[async_trait]
impl LockService for Prefixed {
    async fn lock_request(&self, request: LockRequest<'_>) -> Result<Option<Grant>, LockError> {
        let stream = prefixed(request.stream);
        let mut request = request;
        if !self.forgets_requests {
            request.stream = &stream;
        }
        self.inner.lock_request(request).await
    }

    async fn try_acquire(&self, stream: &StreamName, id: &InstanceId, ttl: Ttl) -> Result<Grant, LockError> {
        self.inner.try_acquire(&prefixed(stream), id, ttl).await
    }

    async fn renew(&self, stream: &StreamName, id: &InstanceId, ttl: Ttl) -> Result<Grant, LockError> {
        self.inner.renew(&prefixed(stream), id, ttl).await
    }

    async fn release(&self, stream: &StreamName, id: &InstanceId) -> Result<(), LockError> {
        self.inner.release(&prefixed(stream), id).await
    }

    async fn record(&self, stream: &StreamName) -> Result<Option<LockState>, LockError> {
        self.inner.record(&prefixed(stream)).await
    }
}

#[tokio::test]
async fn the_kit_finds_requests_that_change_another_lock_than_the_methods() {
    for forgets_requests in [false, true] {
        let locks = InMemoryLockService::new();
        let [one, another] = [locks.peer(), locks].map(|inner| Prefixed {
            inner,
            forgets_requests,
        });
        let report = Contract::new(one, another)
            .only("a_held_lock_is_refused_to_others")
            .run()
            .await;
        assert_eq!(crate::failed(&report).len(), usize::from(forgets_requests));
    }
}
