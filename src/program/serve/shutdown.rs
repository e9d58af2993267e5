//! Decides what a stopping server waits for, and which locks it still grants meanwhile.

use std::{future::pending, sync::OnceLock, time::Duration};

use futures_util::FutureExt;
use tokio::{
    select,
    time::{sleep, timeout},
};
use tokio_util::{
    sync::CancellationToken,
    task::{TaskTracker, task_tracker::TaskTrackerToken},
};

use super::{app::App, options::Options, problem::Problem};
use crate::{election::WorkKind, program::targets, support::log::log};

/// How long a shutdown refuses services, and waits for pending releases and for clients of `/acquire`, which it cannot ask to stop. By
/// default, Kubernetes kills a Pod after 30 s.
const DRAIN_TIMEOUT: Duration = Duration::from_secs(20);
/// The timeout for each other step of a shutdown, such as the release after a job, or the last replies.
pub(super) const STEP_TIMEOUT: Duration = Duration::from_secs(3);
/// After this time, a shutdown starts to log the work that it waits for.
const FIRST_REMINDER: Duration = Duration::from_secs(1);

/// The clients that a shutdown asks to stop together, and then waits for.
#[derive(Default)]
struct Drain {
    requested: CancellationToken,
    /// Tracks each `/lead` request until its lock is released. A drain waits for these for at most [`DRAIN_TIMEOUT`].
    leads: TaskTracker,
}

#[derive(Default)]
pub(super) struct Shutdown {
    /// The drain that begins with the stop signal.
    first: Drain,
    /// Set if work outlasts the first drain. Until that work ends, the server grants locks for services again, because a client may have
    /// no other server to ask. This drain then stops the holders of those locks.
    second: OnceLock<Drain>,
    /// Tracks all work that has begun. A shutdown waits for it without a timeout.
    pub(super) working: TaskTracker,
    /// Tracks the running work that began before the signal.
    early_work: TaskTracker,
    /// Tracks the running jobs that began after the signal. No more begin once `early_work` has ended.
    late_jobs: TaskTracker,
    /// Tracks the running services of the second drain.
    late_services: TaskTracker,
    /// Cancelled by a second signal, after which the server waits for no work.
    pub(super) abandoned: CancellationToken,
}

impl Shutdown {
    pub(super) fn has_begun(&self) -> bool {
        self.first.requested.is_cancelled()
    }

    /// The drain that will stop work of this kind, if that work begins now.
    fn drain_of(&self, kind: WorkKind) -> &Drain {
        match (kind, self.second.get()) {
            (WorkKind::Service, Some(second)) => second,
            _ => &self.first,
        }
    }

    /// Registers a `/lead` request. Keep the token until its lock is released.
    pub(super) fn track(&self, kind: WorkKind) -> TaskTrackerToken {
        self.drain_of(kind).leads.token()
    }

    /// Completes when the server grants no more locks of this kind.
    pub(super) async fn admission_closed(&self, kind: WorkKind) {
        match kind {
            WorkKind::Service => self.drain_of(kind).requested.cancelled().await,
            // Keep granting jobs and plain locks while earlier work runs. That work may need one to finish, and a client cannot mark a
            // request from another thread or process as nested. Work that began after the signal never extends the time in which its own
            // kind is granted. Otherwise a steady flow of requests would keep the server from ever stopping.
            WorkKind::Job => self.early_work.wait().await,
            WorkKind::Lock => {
                self.long_work_ended().await;
                self.late_services.wait().await;
            }
            WorkKind::Nested => self.abandoned.cancelled().await,
        }
    }

    async fn long_work_ended(&self) {
        self.early_work.wait().await;
        self.late_jobs.wait().await;
    }

    pub(super) fn admit(&self, kind: WorkKind) -> Result<(), Problem> {
        match self.admission_closed(kind).now_or_never() {
            Some(()) => Err(Problem::stopping()),
            None => Ok(()),
        }
    }

    /// Registers work that has just got its lock. Keep the token until the work ends. The future completes when the work should
    /// be asked to stop.
    pub(super) fn begin_work(
        &self,
        options: Options,
    ) -> (Option<TaskTrackerToken>, impl Future<Output = ()>) {
        let requested = &self.drain_of(options.kind).requested;
        let is_late = options.kind.is_finite() && self.has_begun();
        let asked_to_stop = async move {
            if !is_late {
                requested.cancelled().await;
            } else if options.min_hold.is_zero() {
                // The lock was granted during the shutdown. Delay the stop request, because a client does not begin work that is
                // already asked to stop.
                sleep(DRAIN_TIMEOUT).await;
            } else {
                // Never stop this job: the other replicas have skipped this run, so none of them would complete it.
                pending::<()>().await;
            }
        };
        let token = match (options.kind, is_late) {
            (WorkKind::Service, _) if self.second.get().is_some() => Some(self.late_services.token()),
            (_, false) => Some(self.early_work.token()),
            (WorkKind::Job, true) => Some(self.late_jobs.token()),
            (_, true) => None,
        };
        (token, asked_to_stop)
    }
}

impl App {
    /// Asks all work to stop, and waits for it. Returns whether all locks are released.
    pub(super) async fn shut_down(&self, second_signal: impl Future<Output = ()>) -> bool {
        let shutdown = &self.shutdown;
        let abandon = async {
            let reminders = async {
                sleep(FIRST_REMINDER).await;
                loop {
                    self.log_work();
                    sleep(DRAIN_TIMEOUT).await;
                }
            };
            select! {
                biased;
                () = second_signal => {}
                () = reminders => {}
            }
            shutdown.abandoned.cancel();
            pending::<()>().await;
        };
        select! {
            () = self.end_all_work() => {}
            () = abandon => {}
        }
        shutdown.abandoned.cancel();
        self.leads().is_empty() && self.held.now().is_empty()
    }

    async fn end_all_work(&self) {
        let shutdown = &self.shutdown;
        self.elector.leave(STEP_TIMEOUT).await;
        shutdown.early_work.close();
        shutdown.late_jobs.close();
        shutdown.late_services.close();
        shutdown.working.close();
        self.drain(&shutdown.first).await;
        if shutdown.long_work_ended().now_or_never().is_none() {
            let second = shutdown.second.get_or_init(Drain::default);
            log!(info, target: targets::SERVE, "services can lead again, until the work that still runs has ended");
            shutdown.long_work_ended().await;
            self.drain(second).await;
        }
        shutdown.working.wait().await;
    }

    async fn drain(&self, drain: &Drain) {
        drain.requested.cancel();
        drain.leads.close();
        let released = async {
            drain.leads.wait().await;
            self.held.all_released().await;
        };
        let _ = timeout(DRAIN_TIMEOUT, released).await;
    }

    fn log_work(&self) {
        let leads = self.leads();
        let mut working = leads.iter().filter(|(_, lock)| lock.work.is_some());
        if let Some(((stream, _), _)) = working.next() {
            let others = working.count();
            log!(
                info, target: targets::SERVE, %stream, others,
                "waiting for the work on {stream} to end. A second signal ends this wait, but the work may then run twice"
            );
        }
    }
}
