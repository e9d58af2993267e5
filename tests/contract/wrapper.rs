//! A wrapper that adds a prefix must not pass on a call without it.

use async_trait::async_trait;
use leasewarden::{
    Grant, InstanceId, LockError, LockService, LockState, StreamName, Ttl,
    lock::{InMemoryLockService, LockRequest, Notes},
    testkit::Contract,
};

struct Prefixed {
    inner: InMemoryLockService,
    forgets_requests: bool,
    forwards_notes: bool,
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

    fn notes(&self) -> Option<Notes> {
        if self.forwards_notes {
            self.inner.notes()
        } else {
            None
        }
    }
}

#[tokio::test]
async fn the_kit_finds_requests_that_change_another_lock_than_the_methods() {
    for forgets_requests in [false, true] {
        let locks = InMemoryLockService::new();
        let [one, another] = [locks.peer(), locks].map(|inner| Prefixed {
            inner,
            forgets_requests,
            forwards_notes: false,
        });
        let report = Contract::new(one, another)
            .only("a_held_lock_is_refused_to_others")
            .run()
            .await;
        assert_eq!(crate::failed(&report).len(), usize::from(forgets_requests));
    }
}

#[tokio::test]
async fn the_kit_finds_notes_that_refer_to_other_locks() {
    for forwards_notes in [false, true] {
        let locks = InMemoryLockService::new();
        let [one, another] = [locks.peer(), locks].map(|inner| Prefixed {
            inner,
            forgets_requests: false,
            forwards_notes,
        });
        let report = Contract::new(one, another)
            .only("notes_refer_to_the_same_locks")
            .run()
            .await;
        assert_eq!(crate::failed(&report).len(), usize::from(forwards_notes));
    }
}
