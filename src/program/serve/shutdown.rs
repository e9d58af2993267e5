//! Decides what a stopping server waits for, and which locks it still grants meanwhile.

use std::{sync::OnceLock, time::Duration};

use tokio::{
    select,
    time::{sleep, timeout},
};
use tokio_util::{sync::CancellationToken, task::TaskTracker};

use super::{app::App, kind::Kind, problem::Problem};
use crate::{lock::Moment, program::targets, support::log::emit};

/// How long a stop waits for services, and for callers that renew by themselves. Kubernetes kills a Pod after 30 s.
const STOP_LIMIT: Duration = Duration::from_secs(20);
/// How long it waits for each other step, such as the release after a job, or the last replies.
pub(super) const END_LIMIT: Duration = Duration::from_secs(3);
/// A stop that takes longer logs what it waits for.
const FIRST_REMINDER: Duration = Duration::from_secs(1);
/// Work that begins during a stop gets at least this long before it is asked to stop. Most such work is over by then, and a client does not even
/// begin work that is already asked to stop.
const SHORT_WORK: Duration = Duration::from_secs(10);

#[derive(Default)]
pub(super) struct Shutdown {
    pub(super) requested: CancellationToken,
    /// Set before `requested` is cancelled.
    began: OnceLock<Moment>,
    /// Has a token for each request to lead, until its lock is released. A stop waits for these for [`STOP_LIMIT`].
    pub(super) leads: TaskTracker,
    /// Has another token for each job and plain lock that has begun. A stop waits for these without a limit.
    pub(super) finite_leads: TaskTracker,
    services_abandoned: CancellationToken,
    finite_abandoned: CancellationToken,
}

impl Shutdown {
    /// Cancelled when the server no longer waits for work of this kind.
    pub(super) fn abandoned(&self, kind: Kind) -> &CancellationToken {
        match kind {
            Kind::Service => &self.services_abandoned,
            Kind::Finite => &self.finite_abandoned,
        }
    }

    /// When work that `began` at that time is asked to stop.
    fn stop_time(&self, began: Moment) -> Moment {
        match self.began.get() {
            None => Moment::NEVER,
            Some(&signal) if began <= signal => signal,
            // The delay grows, so that in the end no new work is long enough to admit further work.
            Some(&signal) => began + SHORT_WORK.max(began.since(signal)),
        }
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
                    sleep(STOP_LIMIT).await;
                }
            };
            select! {
                biased;
                () = second_signal => {}
                () = reminders => {}
            }
            shutdown.finite_abandoned.cancel();
            std::future::pending().await
        };
        select! {
            () = self.drain() => {}
            () = abandon => {}
        }
        shutdown.finite_abandoned.cancel();
        self.led().is_empty() && self.held.now().is_empty()
    }

    async fn drain(&self) {
        let shutdown = &self.shutdown;
        self.elector.leave(END_LIMIT).await;
        shutdown.began.get_or_init(|| self.now());
        shutdown.requested.cancel();
        shutdown.leads.close();
        shutdown.finite_leads.close();
        let released = async {
            shutdown.leads.wait().await;
            self.held.all_released().await;
        };
        let _ = timeout(STOP_LIMIT, released).await;
        shutdown.services_abandoned.cancel();
        shutdown.finite_leads.wait().await;
    }

    fn log_finite_work(&self) {
        let led = self.led();
        let mut finite = led
            .iter()
            .filter(|(_, work)| work.as_ref().is_some_and(|work| work.kind() == Kind::Finite));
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

    /// Completes when a shutdown asks the work that `began` at that time to stop.
    pub(super) async fn asks_to_stop(&self, kind: Kind, began: Moment) {
        self.shutdown.requested.cancelled().await;
        let time = self.shutdown.stop_time(began);
        if kind == Kind::Finite && self.now() < time {
            self.locks.clock().sleep_until(time).await;
        }
    }

    /// Work that was asked to stop may need another lock to finish, so a stopping server grants jobs and plain locks while such work runs.
    /// If all work counted, a steady flow of locks would keep the server from ever stopping.
    pub(super) fn admit(&self, kind: Kind) -> Result<(), Problem> {
        let shutdown = &self.shutdown;
        if !shutdown.requested.is_cancelled() {
            return Ok(());
        }
        let now = self.now();
        if kind == Kind::Finite
            && !shutdown.finite_abandoned.is_cancelled()
            && self
                .held
                .any_work(|tenure| shutdown.stop_time(tenure.began) <= now)
        {
            return Ok(());
        }
        Err(Problem::stopping())
    }

    /// Completes when a caller of this kind that still waits for its lock is no longer [admitted](Self::admit).
    pub(super) async fn turns_away(&self, kind: Kind) {
        self.shutdown.requested.cancelled().await;
        let mut changes = self.held.changes();
        while self.admit(kind).is_ok() {
            select! {
                _ = changes.changed() => {}
                // A lock that expires causes no notification.
                () = sleep(Duration::from_secs(1)) => {}
            }
        }
    }
}
