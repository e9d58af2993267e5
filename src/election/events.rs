//! Events for metrics.

use std::{sync::Arc, time::Duration};

use super::validity::LeadershipLost;
use crate::lock::{FencingToken, LockError, Operation, StreamName};

/// An event of a stream in this process, for your metrics. Get them with [`LeaderElector::on_event`](super::LeaderElector::on_event).
///
/// [This guide](https://github.com/leasewarden/leasewarden/blob/main/docs/observability.md#metrics) turns them into metrics.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub enum ElectionEvent {
    /// A call to the lock service has ended.
    #[non_exhaustive]
    Request {
        /// The stream.
        stream: StreamName,
        /// The method that was called.
        operation: Operation,
        /// How long it took.
        duration: Duration,
        /// `None` if it succeeded.
        error: Option<LockError>,
    },
    /// This process leads the stream.
    #[non_exhaustive]
    Elected {
        /// The stream.
        stream: StreamName,
        /// Its fencing token, if the lock service has tokens.
        token: Option<FencingToken>,
    },
    /// This process lost its leadership. If the program gives it up, it gets [`Released`](Self::Released) instead.
    Lost(LeadershipLost),
    /// The program gave up its leadership.
    #[non_exhaustive]
    Released {
        /// The stream.
        stream: StreamName,
    },
}

pub(super) type Listener = Arc<dyn Fn(ElectionEvent) + Send + Sync>;
