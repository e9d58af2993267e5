//! [`LockRequest`]: a change of a lock, with everything that the caller can tell the store about it.

use std::time::Duration;

use futures_util::future::BoxFuture;

use super::{
    error::LockError,
    service::{Grant, LockService},
    types::{FencingToken, InstanceId, StreamName, Ttl},
    work::WorkReport,
};
use crate::support::request_log::{self, Subject, logged};

/// A request for [`LockService::lock_request`](super::LockService::lock_request). Later versions may add fields.
///
/// `operation`, `stream`, `instance` and `ttl` say what to do. The other fields are hints, which a store may ignore without risk.
///
/// ```
/// # #[tokio::main(flavor = "current_thread")]
/// # async fn main() -> Result<(), Box<dyn std::error::Error>> {
/// use leasewarden::{InstanceId, LockService, StreamName, Ttl, lock::{InMemoryLockService, LockRequest, Operation}};
///
/// let (stream, instance) = (StreamName::new("orders")?, InstanceId::unique("my-pod")?);
/// let mut request = LockRequest::new(Operation::Acquire, &stream, &instance, Ttl::DEFAULT);
/// request.crash_takeover = true;
/// assert!(InMemoryLockService::new().lock_request(request).await?.is_some());
/// # Ok(()) }
/// ```
#[derive(Debug, Clone)]
#[non_exhaustive]
pub struct LockRequest<'a> {
    /// The operation on the lock.
    pub operation: Operation,
    /// The stream whose lock it is.
    pub stream: &'a StreamName,
    /// The instance that asks.
    pub instance: &'a InstanceId,
    /// How long the lock stays held after this request. A release ignores it.
    pub ttl: Ttl,
    /// How long before the end of its grant the instance stops working. A service that holds back a renewal must send it before then.
    /// Of the callers in this crate, only `leasewarden run` sets it.
    pub grace_period: Duration,
    /// Whether the instance's work ends with this process. If it is set for an acquisition, the service may free the lock before its TTL
    /// ends, as soon as it has proof that the process has ended. Never use `instance` in another process then.
    pub crash_takeover: bool,
    /// How the work is doing. A store that cannot keep it with the same write ignores it.
    pub(crate) report: Option<WorkReport>,
    /// Lets an acquisition replace the holder with this token. That holder must be a pause or a minimum hold, which does no work. Releasing
    /// the lock first instead would let a standby start in between.
    pub(crate) replaces: Option<FencingToken>,
    /// Whether the caller waits for the lock without a limit, as a service does. A busy store may hold back only such an acquisition.
    pub(crate) may_wait: bool,
    /// Whether the work may go on after this release, because it runs in a client that has lost the lock. If the store has lost that lock,
    /// the standbys must go on waiting.
    pub(crate) work_may_run: bool,
}

impl<'a> LockRequest<'a> {
    /// Creates a request without hints. Then set those that apply.
    pub fn new(operation: Operation, stream: &'a StreamName, instance: &'a InstanceId, ttl: Ttl) -> Self {
        Self {
            operation,
            stream,
            instance,
            ttl,
            grace_period: Duration::ZERO,
            crash_takeover: false,
            report: None,
            replaces: None,
            may_wait: false,
            work_may_run: false,
        }
    }
}

/// Calls [`LockService::lock_request`], and logs that at the level `debug`.
pub(crate) fn send<'a>(
    locks: &'a dyn LockService,
    request: LockRequest<'a>,
) -> BoxFuture<'a, Result<Option<Grant>, LockError>> {
    if !request_log::is_enabled() {
        return locks.lock_request(request);
    }
    let (stream, operation) = (request.stream.as_str(), request.operation.as_str());
    Box::pin(logged(
        Subject::Stream,
        stream,
        operation,
        locks.lock_request(request),
    ))
}

/// Extracts the grant from the answer to an acquisition or a renewal. A success without a grant becomes an error.
pub(crate) fn granted(answer: Result<Option<Grant>, LockError>) -> Result<Grant, LockError> {
    answer?.ok_or_else(|| {
        LockError::ActionRequired(
            "the lock service reported a success without a grant. Its `lock_request` may return None only for a release".to_owned(),
        )
    })
}

/// A method of [`LockService`] that changes a lock.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
#[non_exhaustive]
pub enum Operation {
    /// [`try_acquire`](super::LockService::try_acquire)
    Acquire,
    /// [`renew`](super::LockService::renew)
    Renew,
    /// [`release`](super::LockService::release)
    Release,
}

impl Operation {
    /// `acquire`, `renew` or `release`, for the label of a metric.
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Acquire => "acquire",
            Self::Renew => "renew",
            Self::Release => "release",
        }
    }
}
