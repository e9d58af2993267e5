//! [`Call`]: the options of one attempt to lead.

use std::{sync::Arc, time::Duration};

use tokio::time::Instant;

use crate::lock::LastError;

/// The kind of work that runs under a lock.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(crate) enum WorkKind {
    /// Work that runs until it is asked to stop.
    #[default]
    Service,
    /// Work that ends by itself, and that the other replicas skip. A release without an outcome is reported as finished.
    Job,
    /// Code under a plain lock.
    Lock,
    /// A job or a plain lock inside other work of a client. The outer work cannot finish without it, so a stopping `serve` still grants it.
    Nested,
}

impl WorkKind {
    /// Whether the work ends by itself. Spreading neither moves nor counts such work, and a transfer or a pause lets it finish.
    pub(crate) fn is_finite(self) -> bool {
        self != Self::Service
    }
}

#[derive(Debug, Clone)]
pub(crate) struct Call {
    pub(crate) kind: WorkKind,
    /// Whether this process will soon exit. Other replicas then get a head start: on a job before the first request, and on a
    /// service whenever the lock becomes free.
    pub(crate) is_leaving: bool,
    pub(crate) began: Instant,
    /// How long to wait while another instance holds the lock. Then the call fails with `LockError::Held`.
    pub(super) wait: Duration,
    /// How long an acquisition is retried while the store gives no definite answer, even if `wait` is over. A minimum hold can extend this.
    pub(super) store_timeout: Duration,
    /// Whether requests tell the store how the work is doing. Some clients of `serve` never report an outcome.
    pub(crate) reports: bool,
    /// Whether the work runs in a client of `serve`, which nobody can stop after a loss.
    pub(crate) is_for_client: bool,
    /// Records failed acquisitions, so that the caller can show them during a wait, or keep them across calls.
    pub(crate) last_error: Option<Arc<LastError>>,
}

impl Default for Call {
    fn default() -> Self {
        Self {
            kind: WorkKind::Service,
            is_leaving: false,
            began: Instant::now(),
            wait: Duration::MAX,
            store_timeout: Duration::MAX,
            reports: true,
            is_for_client: false,
            last_error: None,
        }
    }
}

impl Call {
    pub(crate) fn limited(wait: Duration, store_timeout: Duration) -> Self {
        Self {
            wait,
            store_timeout,
            ..Self::default()
        }
    }
}
