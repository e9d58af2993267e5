//! Keeps a new process unready while it lacks the permissions to lead.
//!
//! A standby writes nothing while another process leads, so it would not notice a missing permission until a takeover. By then, a
//! rolling update has replaced all Pods that could lead. So the process checks at its start, and retries until the check passes.

use std::{
    sync::{Arc, Mutex},
    time::Duration,
};

use tokio::time::sleep;
use tokio_util::task::AbortOnDropHandle;

use crate::{
    lock::{Backend, LockError, LockService, StreamName},
    support::{
        backoff::backoff,
        last_logged::{LOG_AGAIN, LastLogged},
        log::emit,
        mutex::lock,
        telemetry::ELECTION,
    },
};

/// How long the process stays unready while the check gets no answer. This covers a sidecar proxy that starts late. Afterwards
/// the process becomes ready, so that an outage of the store does not cut it off from traffic.
const UNREADY_TIMEOUT: Duration = Duration::from_secs(15);

/// The first backoff is short, because an API server learns of a new Role only after a moment.
const BACKOFF: Duration = Duration::from_secs(1);
const BACKOFF_MAX: Duration = Duration::from_secs(20);

/// The check of the permissions for one stream. It ends when this is dropped.
#[derive(Debug)]
pub(crate) struct Permissions {
    state: Arc<Mutex<State>>,
    _task: Option<AbortOnDropHandle<()>>,
}

#[derive(Debug)]
enum State {
    Waiting,
    Denied(String),
    NotDenied,
}

impl Permissions {
    /// Starts the check, if the store has one.
    pub(crate) fn check(locks: &dyn LockService, stream: &StreamName) -> Self {
        let backend = locks.notes().map(|notes| notes.0);
        let Some(backend) = backend.filter(|backend| backend.can_check_permissions()) else {
            return Self {
                state: Arc::new(Mutex::new(State::NotDenied)),
                _task: None,
            };
        };
        let state = Arc::new(Mutex::new(State::Waiting));
        let shared = Arc::clone(&state);
        let stream = stream.clone();
        let task = locks.clock().runtime().spawn(async move {
            tokio::join!(
                check_until_granted(&*backend, &stream, &shared),
                stop_waiting(&shared)
            );
        });
        Self {
            state,
            _task: Some(AbortOnDropHandle::new(task)),
        }
    }

    /// Why the process is not ready.
    pub(crate) fn problem(&self) -> Option<String> {
        match &*lock(&self.state) {
            State::Waiting => Some("waiting for the check of the permissions".to_owned()),
            State::Denied(problem) => Some(problem.clone()),
            State::NotDenied => None,
        }
    }
}

/// Retries the check until it passes. A check without an answer leaves the state as it is, even after a denial.
async fn check_until_granted(backend: &dyn Backend, stream: &StreamName, state: &Mutex<State>) {
    let mut failures = 0_u32;
    let mut last_logged = LastLogged::default();
    while let Err(error) = backend.check_permissions(stream).await {
        let stream = stream.clone();
        if let LockError::ActionRequired(error) = error {
            *lock(state) = State::Denied(error.clone());
            if last_logged.is_due(error.clone(), LOG_AGAIN) {
                emit(
                    move || tracing::warn!(target: ELECTION, %stream, %error, "not ready, because this process could not lead"),
                );
            }
        } else {
            emit(
                move || tracing::debug!(target: ELECTION, %stream, %error, "cannot check the permissions, trying again"),
            );
        }
        failures = failures.saturating_add(1);
        sleep(backoff(BACKOFF, BACKOFF_MAX, failures)).await;
    }
    let before = std::mem::replace(&mut *lock(state), State::NotDenied);
    if matches!(before, State::Denied(_)) {
        let stream = stream.clone();
        emit(move || tracing::info!(target: ELECTION, %stream, "no permission is missing any more"));
    }
}

async fn stop_waiting(state: &Mutex<State>) {
    sleep(UNREADY_TIMEOUT).await;
    let mut state = lock(state);
    if matches!(*state, State::Waiting) {
        *state = State::NotDenied;
    }
}
