//! A lock service that grants every lock.

use std::time::SystemTime;

use async_trait::async_trait;
use tokio::runtime::Handle;

use super::{
    clock::{Clock, Moment, SystemClock},
    error::LockError,
    service::{Grant, LockService, LockState},
    types::{InstanceId, StreamName, Ttl},
};
use crate::support::runtime::paused;

/// A lock service that grants every lock to everybody. It protects nothing. Use it for a program that runs as a single
/// instance, or in tests that are not about locks. Its grants have no token and never expire.
///
/// ```
/// # use leasewarden::{LeaderElector, lock::NoopLockService};
/// # #[tokio::main(flavor = "current_thread")]
/// # async fn main() -> Result<(), leasewarden::LockError> {
/// let leadership = LeaderElector::new(NoopLockService).lead("orders").await?;
/// assert!(leadership.is_valid());
/// # Ok(()) }
/// ```
#[derive(Debug, Clone, Copy, Default)]
pub struct NoopLockService;

#[async_trait]
impl LockService for NoopLockService {
    async fn try_acquire(&self, _: &StreamName, _: &InstanceId, _: Ttl) -> Result<Grant, LockError> {
        Ok(Grant {
            sent: SystemClock.now(),
            valid_until: Moment::NEVER,
            token: None,
        })
    }

    async fn renew(&self, stream: &StreamName, instance: &InstanceId, ttl: Ttl) -> Result<Grant, LockError> {
        self.try_acquire(stream, instance, ttl).await
    }

    async fn release(&self, _: &StreamName, _: &InstanceId) -> Result<(), LockError> {
        Ok(())
    }

    async fn record(&self, _: &StreamName) -> Result<Option<LockState>, LockError> {
        Ok(None)
    }

    fn clock(&self) -> &dyn Clock {
        &AnyTime
    }
}

/// The system clock, which is enough because no lock expires. On paused time it uses the test's runtime, since such a test cannot wait for
/// another thread.
#[derive(Debug)]
struct AnyTime;

impl Clock for AnyTime {
    fn now(&self) -> Moment {
        SystemClock.now()
    }

    fn wall(&self) -> SystemTime {
        SystemClock.wall()
    }

    fn runtime(&self) -> Handle {
        paused().unwrap_or_else(|| SystemClock.runtime())
    }
}
