//! [`Call`]: the options of one attempt to lead.

use std::{sync::Arc, time::Duration};

use tokio::time::Instant;

use crate::lock::LastError;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Kind {
    /// The work may run until it is asked to stop.
    Lead,
    /// A service in a process that will soon exit. Other replicas get a head start whenever the lock becomes free.
    LeadLast,
    /// A call of `try_lead`. Its work counts as a job, so a release without an outcome is reported as finished.
    TryLead,
    /// A job or a plain lock of `serve`. Spreading neither moves nor counts such work, and a transfer or a pause lets it finish.
    Finite,
    /// A job in a process that will soon exit. Other replicas get a head start before the first request.
    FiniteLast,
}

#[derive(Debug, Clone)]
pub(crate) struct Call {
    pub(crate) kind: Kind,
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
            kind: Kind::Lead,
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

    pub(super) fn is_finite(&self) -> bool {
        matches!(self.kind, Kind::Finite | Kind::FiniteLast)
    }
}
