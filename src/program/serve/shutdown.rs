//! Decides what a stopping server waits for, and which locks it still grants meanwhile.

use std::{future::pending, time::Duration};

use futures_util::FutureExt;
use tokio::{
    select,
    time::{sleep, timeout},
};
use tokio_util::{
    sync::CancellationToken,
    task::{TaskTracker, task_tracker::TaskTrackerToken},
};

use super::{app::App, kind::Kind, options::Options, problem::Problem};
use crate::{program::targets, support::log::emit};

/// How long a shutdown waits for services, and for clients of `/acquire`. By default, Kubernetes kills a Pod after 30 s.
const DRAIN_TIMEOUT: Duration = Duration::from_secs(20);
/// The timeout for each other step of a shutdown, such as the release after a job, or the last replies.
pub(super) const STEP_TIMEOUT: Duration = Duration::from_secs(3);
/// After this time, a shutdown starts to log the job or plain lock that it waits for.
const FIRST_REMINDER: Duration = Duration::from_secs(1);

#[derive(Default)]
pub(super) struct Shutdown {
    pub(super) requested: CancellationToken,
    /// Tracks each `/lead` request until its lock is released. A shutdown waits for these for at most [`DRAIN_TIMEOUT`].
    pub(super) leads: TaskTracker,
    /// Also tracks each job and plain lock that has begun. A shutdown waits for these without a timeout.
    pub(super) finite_leads: TaskTracker,
    /// Tracks the running jobs and plain locks that began before the signal.
    early_work: TaskTracker,
    services_abandoned: CancellationToken,
    finite_abandoned: CancellationToken,
}

impl Shutdown {
    /// Cancelled when the server no longer waits for work of this kind.
    pub(super) fn abandoned(&self, kind: Kind) -> &CancellationToken {
        match kind {
            Kind::Service => &self.services_abandoned,
            Kind::Finite | Kind::Nested => &self.finite_abandoned,
        }
    }

    /// Completes when the server grants no more locks of this kind.
    pub(super) async fn admission_closed(&self, kind: Kind) {
        match kind {
            Kind::Service => self.requested.cancelled().await,
            // Running work may need this lock to finish: a client cannot mark a lock as nested from another thread or process. So
            // keep granting while work from before the signal runs. If later work counted too, a steady flow of locks would keep
            // the server from ever stopping.
            Kind::Finite => self.early_work.wait().await,
            Kind::Nested => self.finite_abandoned.cancelled().await,
        }
    }

    pub(super) fn admit(&self, kind: Kind) -> Result<(), Problem> {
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
        let is_finite = options.kind.is_finite();
        let is_late = is_finite && self.requested.is_cancelled();
        let asked_to_stop = async move {
            if !is_late {
                self.requested.cancelled().await;
            } else if options.min_hold.is_zero() {
                // The lock was granted during the shutdown. Delay the stop request, because a client does not begin work that is
                // already asked to stop.
                sleep(DRAIN_TIMEOUT).await;
            } else {
                // Never stop this job: the other replicas have skipped this run, so none of them would complete it.
                pending::<()>().await;
            }
        };
        let token = if is_finite && !is_late {
            Some(self.early_work.token())
        } else {
            None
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
                    self.log_finite_work();
                    sleep(DRAIN_TIMEOUT).await;
                }
            };
            select! {
                biased;
                () = second_signal => {}
                () = reminders => {}
            }
            shutdown.finite_abandoned.cancel();
            pending::<()>().await;
        };
        select! {
            () = self.drain() => {}
            () = abandon => {}
        }
        shutdown.finite_abandoned.cancel();
        self.sessions().is_empty() && self.held.now().is_empty()
    }

    async fn drain(&self) {
        let shutdown = &self.shutdown;
        self.elector.leave(STEP_TIMEOUT).await;
        shutdown.requested.cancel();
        shutdown.early_work.close();
        shutdown.leads.close();
        shutdown.finite_leads.close();
        let released = async {
            shutdown.leads.wait().await;
            self.held.all_released().await;
        };
        let _ = timeout(DRAIN_TIMEOUT, released).await;
        shutdown.services_abandoned.cancel();
        shutdown.finite_leads.wait().await;
    }

    fn log_finite_work(&self) {
        let sessions = self.sessions();
        let mut finite = sessions
            .iter()
            .filter(|(_, work)| work.as_ref().is_some_and(|work| work.kind().is_finite()));
        if let Some(((stream, _), _)) = finite.next() {
            let stream = stream.clone();
            let others = finite.count();
            emit(move || {
                tracing::info!(
                    target: targets::SERVE, %stream, others,
                    "waiting for the job or plain lock {stream} to end. No service can lead through this server meanwhile. A second signal ends this wait, but the work may then run twice"
                );
            });
        }
    }
}
