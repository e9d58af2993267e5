//! One stream of a coordinator: a loop that waits to lead, runs the work, and releases the lock.

use std::{
    any::Any,
    future::{Future, pending},
    pin::{Pin, pin},
    sync::Arc,
    time::{Duration, SystemTime},
};

use tokio::{
    sync::watch,
    time::{Instant, sleep, timeout},
};
use tokio_util::{sync::CancellationToken, task::AbortOnDropHandle};

use super::{liveness::Liveness, shutdown::Shutdown};
use crate::{
    election::{Call, LeaderElector, Leadership, LeadershipLost, StopReason},
    lock::{FencingToken, LockError, StreamName},
    support::{backoff::backoff, log::log, telemetry::ELECTION},
};

/// Whether the work of a stream runs on one instance or on all.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
#[non_exhaustive]
pub enum DeploymentMode {
    /// On one instance at a time.
    SingleLeader,
    /// On every instance at once, without a lock or a watchdog. Use it for work that each replica needs, such as refreshing its own cache.
    ///
    /// A change stream's `Follower` refuses this mode, because a checkpoint has only one writer.
    AllInstances,
}

/// The role of this process for a stream.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
#[non_exhaustive]
pub enum Role {
    /// The stream was not started, or was stopped.
    Stopped,
    /// The process waits to lead, or its work has ended and it is releasing the lock, or its work has stalled.
    Standby,
    /// The process leads, and runs the work.
    Leader,
    /// The process runs the work, as all instances do.
    AllInstances,
}

impl Role {
    /// `stopped`, `standby`, `leader` or `all_instances`, for the label of a metric.
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Stopped => "stopped",
            Self::Standby => "standby",
            Self::Leader => "leader",
            Self::AllInstances => "all_instances",
        }
    }
}

/// The status of a stream in this process, from
/// [`LeaderElectionCoordinator::status`](super::LeaderElectionCoordinator::status). If another process leads,
/// [`leader`](super::LeaderElectionCoordinator::leader) says which one.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct StreamStatus {
    /// The stream.
    pub stream: StreamName,
    /// The role of this process.
    pub role: Role,
    /// When the process got this role.
    pub since: SystemTime,
    /// The fencing token, while it leads.
    pub token: Option<FencingToken>,
    /// Why the work of this process last ended.
    pub last_end: Option<WorkEnd>,
    /// Why this process cannot lead, if a person must solve the problem. `None` again once an answer shows that it is solved.
    pub problem: Option<LockError>,
}

/// Why the work for a stream ended.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub enum WorkEnd {
    /// Leadership was lost.
    Lost(LeadershipLost),
    /// The work returned by itself, or its leadership was released.
    Returned,
    /// The work panicked, with this message.
    Panicked(String),
    /// The stream was stopped.
    Stopped,
    /// The stream was transferred or paused, or another replica has claimed it as its share.
    Moved,
}

pub(super) type Work = Box<dyn Fn(Leadership) -> Pin<Box<dyn Future<Output = ()> + Send>> + Send + Sync>;

pub(super) struct RegisteredStream {
    pub(super) name: StreamName,
    pub(super) mode: DeploymentMode,
    pub(super) work: Work,
    pub(super) elector: Arc<LeaderElector>,
    pub(super) liveness: Option<Arc<Liveness>>,
    pub(super) shutdown: Arc<Shutdown>,
    pub(super) status: watch::Sender<StreamStatus>,
}

tokio::task_local! {
    /// The stream whose work the current task runs.
    pub(super) static CURRENT_STREAM: Arc<RegisteredStream>;
}

impl RegisteredStream {
    /// Runs until `stop` is cancelled and the lock is released.
    pub(super) async fn run(self: &Arc<Self>, stop: &CancellationToken) {
        let ttl = || self.elector.settings.ttl.as_duration();
        let (mut failures, competing_since) = (0_u32, Instant::now());
        loop {
            // The waits in this loop are boxed, so that they take no memory while the stream leads.
            let Some(leadership) = Box::pin(self.wait_to_lead(stop)).await else {
                break;
            };
            let role = match self.mode {
                DeploymentMode::SingleLeader => Role::Leader,
                DeploymentMode::AllInstances => Role::AllInstances,
            };
            self.set_role(role, leadership.token());
            leadership.set_competing_since(competing_since);
            leadership.work().facts().drain_timeout = Some(self.drain_timeout());
            let began = Instant::now();
            let end = self.work(&leadership, stop).await;
            if matches!(end, WorkEnd::Panicked(_)) {
                // A panic message may contain user data, so keep it out of the lock.
                leadership.fail("panicked");
            }
            let ended_by_itself = matches!(end, WorkEnd::Returned | WorkEnd::Panicked(_));
            if !ended_by_itself || began.elapsed() >= ttl() {
                failures = 0;
            }
            self.status.send_modify(|status| status.last_end = Some(end));
            // Change the role before the release, because another process may lead long before the release has an answer.
            if role == Role::Leader || ended_by_itself {
                self.set_role(Role::Standby, None);
            }
            Box::pin(self.release(leadership)).await;
            self.forget_leadership();
            if ended_by_itself {
                failures = failures.saturating_add(1);
                Box::pin(stop.run_until_cancelled(sleep(backoff(ttl() / 15, ttl() * 4, failures)))).await;
            }
        }
        // Forget the leadership here too, because the lock may have been won just as the stream was stopped.
        self.forget_leadership();
        self.set_role(Role::Stopped, None);
    }

    fn forget_leadership(&self) {
        if let Some(liveness) = &self.liveness {
            liveness.forget(&self.name);
        }
    }

    fn drain_timeout(&self) -> Duration {
        let settings = &self.elector.settings;
        settings.drain_timeout.unwrap_or(settings.ttl.as_duration())
    }

    /// Releases the lock once all clones of the leadership are dropped. If a clone outlasts the drain timeout, the status says that this
    /// process does not compete because of that clone.
    async fn release(&self, leadership: Leadership) {
        let weak = leadership.downgrade();
        let mut release = pin!(leadership.release());
        if timeout(self.drain_timeout(), &mut release).await.is_err() {
            if weak.clones_exist() {
                self.show_lingering_work();
            }
            release.await;
        }
        self.status
            .send_if_modified(|status| status.problem.take().is_some());
    }

    fn show_lingering_work(&self) {
        let problem = "this process does not compete, because a clone of its last Leadership still exists. \
                       Drop each clone when its work has ended, or restart the process if the work hangs";
        self.status
            .send_modify(|status| status.problem = Some(LockError::ActionRequired(problem.to_owned())));
    }

    /// Returns `None` once the stream is stopped, or if the coordinator was shut down.
    async fn wait_to_lead(&self, stop: &CancellationToken) -> Option<Leadership> {
        while !stop.is_cancelled() && !self.shutdown.has_begun() {
            match self.compete(stop).await? {
                Ok(leadership) => return Some(leadership),
                Err(problem) => self.status.send_modify(|status| status.problem = Some(problem)),
            }
            // If the lock service panics, it may do so at once and each time. So wait before the next call.
            stop.run_until_cancelled(sleep(self.elector.settings.ttl.as_duration() / 15))
                .await;
        }
        None
    }

    async fn compete(&self, stop: &CancellationToken) -> Option<Result<Leadership, LockError>> {
        if self.mode == DeploymentMode::AllInstances {
            return Some(Ok(Leadership::of_all_instances(self.name.clone())));
        }
        self.set_role(Role::Standby, None);
        let lead = |call: Call| self.elector.lead_unless(&self.name, call, stop.cancelled());
        if self.status.borrow().problem.is_some() {
            // Try once without waiting, because a `Held` error shows that the problem is solved. A call that waits never returns
            // that error.
            match lead(Call::limited(Duration::ZERO, Duration::MAX)).await? {
                Err(error) if error.is_definite() => self.status.send_modify(|status| status.problem = None),
                answer => return Some(answer),
            }
        }
        lead(Call::default()).await
    }

    /// Runs the work until it ends or leadership is lost. If the stream is stopped or the leadership is released, the work may finish
    /// within the drain timeout.
    async fn work(self: &Arc<Self>, leadership: &Leadership, stop: &CancellationToken) -> WorkEnd {
        let guard = leadership.clone();
        let stream = Arc::clone(self);
        // `run` checks before each step of the work that this process still leads. Call the closure inside the task, because it
        // may panic too.
        let work = async move {
            // Pinned here, because passing the future by value would store a second copy in the future of `run`.
            let work = pin!(async { (stream.work)(guard.clone()).await });
            guard.run(work).await
        };
        let mut work = AbortOnDropHandle::new(tokio::spawn(CURRENT_STREAM.scope(Arc::clone(self), work)));
        let stopped = async {
            tokio::select! {
                () = stop.cancelled() => leadership.stop().request(StopReason::Shutdown),
                () = leadership.stop().requested() => {}
            }
            let _ = Box::pin(timeout(
                self.drain_timeout(),
                self.shutdown.abort_work.cancelled(),
            ))
            .await;
        };
        let ended = || {
            // Check `stop` again: work may stop its own stream and return at once, or be stopped while it already drains.
            if stop.is_cancelled() {
                leadership.stop().request(StopReason::Shutdown);
            }
            match leadership.stop().reason() {
                Some(StopReason::Shutdown) => WorkEnd::Stopped,
                Some(StopReason::Moved) => WorkEnd::Moved,
                _ => WorkEnd::Returned,
            }
        };
        tokio::select! {
            biased;
            done = &mut work => return match done {
                Ok(Ok(())) => ended(),
                Ok(Err(lost)) => WorkEnd::Lost(lost),
                Err(error) => self.panicked(error),
            },
            () = stopped => self.warn_of_dropped_work(),
            // Boxed, to keep the futures of streams without a watchdog small.
            () = async { Box::pin(self.show_stall(leadership)).await }, if self.elector.settings.watchdog.is_some() => {}
        }
        work.abort();
        let _ = work.await;
        ended()
    }

    fn warn_of_dropped_work(&self) {
        let stream = &self.name;
        let drain = self.drain_timeout();
        let advice = if self.shutdown.abort_work.is_cancelled() {
            "the limit of the shutdown. To give it more time, raise drain_timeout, and the limit if you pass one".to_owned()
        } else if drain.is_zero() {
            // A drain timeout of zero asks for immediate cancellation, so there is nothing to warn about.
            return;
        } else {
            format!("{drain:?} of the request to stop. To give it more time, raise drain_timeout")
        };
        log!(warn, target: ELECTION, %stream, "the work for {stream} was cancelled, because it did not end within {advice}");
    }

    /// Sets the status to standby after a stall. `run` cannot do that while the work blocks its thread. Never completes.
    async fn show_stall(&self, leadership: &Leadership) {
        let lost = leadership.lost().await;
        if lost.is_stall() {
            self.status
                .send_modify(|status| status.last_end = Some(WorkEnd::Lost(lost)));
            self.set_role(Role::Standby, None);
            sleep(self.drain_timeout()).await;
            self.show_lingering_work();
        }
        pending::<()>().await;
    }

    fn panicked(&self, error: tokio::task::JoinError) -> WorkEnd {
        let payload = error
            .try_into_panic()
            .unwrap_or_else(|error| Box::new(error.to_string()));
        let text = panic_message(payload);
        log!(error, target: ELECTION, %stream = self.name, error = text.clone(), "the work for {stream} panicked");
        WorkEnd::Panicked(text)
    }

    fn set_role(&self, role: Role, token: Option<FencingToken>) {
        self.status.send_if_modified(|status| {
            let changed = status.role != role || status.token != token;
            if changed {
                status.role = role;
                status.token = token;
                status.since = SystemTime::now();
                status.problem = None;
            }
            changed
        });
    }
}

pub(in crate::election) fn panic_message(payload: Box<dyn Any + Send>) -> String {
    let text = payload.downcast_ref::<&str>().map(ToString::to_string);
    let text = text.or_else(|| payload.downcast_ref::<String>().cloned());
    // Leak the panic's payload, because dropping it may panic again.
    std::mem::forget(payload);
    text.unwrap_or_else(|| "no message".to_owned())
}

#[cfg(test)]
mod tests;
