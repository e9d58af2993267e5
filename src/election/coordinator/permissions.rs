//! Keeps a new process unready while it lacks the permissions to lead.
//!
//! A standby writes nothing while another process leads, so it would not notice a missing permission until a takeover. By then, a
//! rolling update has replaced all Pods that could lead. So the process checks at its start, and retries until the check passes.

use std::{sync::Arc, time::Duration};

use tokio::{
    runtime::Handle,
    sync::watch,
    time::{sleep, timeout},
};
use tokio_util::task::AbortOnDropHandle;
use tracing::field::display;

use crate::{
    lock::{LockError, LockService, StreamName, backend_of},
    support::{
        backoff::backoff,
        last_logged::{LOG_AGAIN, LastLogged},
        log::log,
        telemetry::ELECTION,
    },
};

/// How long the process stays unready while the check gets no answer. This covers a sidecar proxy that starts late. Afterwards
/// the process becomes ready, so that an outage of the store does not cut it off from traffic.
const UNREADY_TIMEOUT: Duration = Duration::from_secs(15);

/// The first backoff is short, because an API server learns of a new Role only after a moment.
const BACKOFF: Duration = Duration::from_secs(1);
const BACKOFF_MAX: Duration = Duration::from_secs(20);

/// How long a probe waits for the first answer. The kubelet probes right after the start, and then only after its period, which is 10 s by
/// default. The kubelet waits a second for the reply.
const PROBE_WAIT: Duration = Duration::from_millis(500);

/// How long a call with a shorter limit still waits for the first answer.
const CALL_WAIT: Duration = Duration::from_secs(2);

/// A check of permissions. It ends when the last clone is dropped.
#[derive(Debug, Clone)]
pub(crate) struct Permissions {
    state: watch::Receiver<Verdict>,
    _task: Option<Arc<AbortOnDropHandle<()>>>,
}

#[derive(Debug, PartialEq, Eq)]
enum Verdict {
    Waiting,
    Denied(String),
    NotDenied,
}

impl Default for Permissions {
    /// For a process that needs no permission.
    fn default() -> Self {
        Self {
            state: watch::channel(Verdict::NotDenied).1,
            _task: None,
        }
    }
}

impl Permissions {
    /// Starts to check whether this process may lead `stream`, or any stream at all if that is `None`. Only some stores can tell.
    pub(crate) fn check(locks: &dyn LockService, stream: Option<&StreamName>) -> Self {
        let Some(backend) = backend_of(locks).filter(|backend| backend.can_check_permissions()) else {
            return Self::default();
        };
        let checked = stream.cloned();
        Self::check_with(&locks.clock().runtime(), "lead", stream.cloned(), move || {
            let (backend, stream) = (Arc::clone(&backend), checked.clone());
            async move { backend.check_permissions(stream.as_ref()).await }
        })
    }

    /// Calls `ask` until it succeeds. Only [`LockError::ActionRequired`] is a denial. `action` and `stream` are for the log.
    pub(crate) fn check_with<F>(
        runtime: &Handle,
        action: &'static str,
        stream: Option<StreamName>,
        ask: impl Fn() -> F + Send + 'static,
    ) -> Self
    where
        F: Future<Output = Result<(), LockError>> + Send,
    {
        let (sender, state) = watch::channel(Verdict::Waiting);
        let task = runtime.spawn(async move {
            tokio::join!(
                check_until_granted(ask, action, stream, &sender),
                stop_waiting(&sender)
            );
        });
        Self {
            state,
            _task: Some(Arc::new(AbortOnDropHandle::new(task))),
        }
    }

    /// Why the process is not ready.
    pub(crate) fn problem(&self) -> Option<String> {
        match &*self.state.borrow() {
            Verdict::Waiting => Some("waiting for the check of the permissions".to_owned()),
            Verdict::Denied(problem) => Some(problem.clone()),
            Verdict::NotDenied => None,
        }
    }

    /// Returns the error of the last answer, if that was a denial.
    pub(crate) fn denial(&self) -> Option<LockError> {
        match &*self.state.borrow() {
            Verdict::Denied(problem) => Some(LockError::ActionRequired(problem.clone())),
            Verdict::Waiting | Verdict::NotDenied => None,
        }
    }

    /// Holds back a call while there is a [`problem`](Self::problem), for at most its `limit`. Fails if a denial lasts that long.
    pub(crate) async fn wait(&self, limit: Option<Duration>) -> Result<(), LockError> {
        let limit = limit.unwrap_or(Duration::MAX).max(CALL_WAIT);
        let mut state = self.state.clone();
        drop(timeout(limit, state.wait_for(|state| *state == Verdict::NotDenied)).await);
        self.denial().map_or(Ok(()), Err)
    }

    /// Waits a moment for the first answer, so that a healthy process passes its first probe.
    pub(crate) fn wait_briefly(&self) -> impl Future<Output = ()> + use<> {
        let mut state = self.state.clone();
        async move { drop(timeout(PROBE_WAIT, state.wait_for(|state| *state != Verdict::Waiting)).await) }
    }
}

/// Retries the check until it passes. A check without an answer leaves the state as it is, even after a denial.
async fn check_until_granted<F: Future<Output = Result<(), LockError>>>(
    ask: impl Fn() -> F,
    action: &'static str,
    stream: Option<StreamName>,
    state: &watch::Sender<Verdict>,
) {
    let stream = stream.map(display);
    let mut failures = 0_u32;
    let mut last_logged = LastLogged::default();
    while let Err(error) = ask().await {
        let stream = stream.clone();
        if let LockError::ActionRequired(error) = error {
            state.send_replace(Verdict::Denied(error.clone()));
            if last_logged.is_due(error.clone(), LOG_AGAIN) {
                log!(warn, target: ELECTION, stream, error = display(error), "not ready, because this process could not {action}");
            }
        } else {
            log!(debug, target: ELECTION, stream, error = display(error), "cannot check the permissions, trying again");
        }
        failures = failures.saturating_add(1);
        sleep(backoff(BACKOFF, BACKOFF_MAX, failures)).await;
    }
    if let Verdict::Denied(_) = state.send_replace(Verdict::NotDenied) {
        log!(info, target: ELECTION, stream, "no permission is missing any more to {action}");
    }
}

async fn stop_waiting(state: &watch::Sender<Verdict>) {
    sleep(UNREADY_TIMEOUT).await;
    state.send_modify(|state| {
        if *state == Verdict::Waiting {
            *state = Verdict::NotDenied;
        }
    });
}
