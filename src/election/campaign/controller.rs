//! Runs a controller under an [`Election`]. The API uses no kube type, so it works with any version of kube.

use std::{
    convert::Infallible,
    future::pending,
    io,
    mem::DropGuard,
    panic::AssertUnwindSafe,
    pin::{Pin, pin},
    time::Duration,
};

use futures_util::{
    FutureExt,
    future::{Fuse, join},
};
use tokio::{
    select,
    time::{sleep, timeout},
};
use tokio_util::{sync::CancellationToken, task::AbortOnDropHandle};

use super::Election;
use crate::{
    election::{
        Unfinished,
        coordinator::{
            signals::{shutdown_limit, stop_signal},
            stream::panic_message,
        },
    },
    support::{log::log, telemetry::ELECTION},
};

/// How long to wait for a signal after the controller has ended, before reporting an error. Tokio wakes signal listeners one by
/// one, so a controller with `shutdown_on_signal` can end before our listener wakes.
const SIGNAL_DELAY: Duration = Duration::from_millis(500);

tokio::task_local! {
    /// Cancelled when the calling controller is about to be replaced.
    static REPLACED: CancellationToken;
}

/// Why [`Election::run_until_shutdown`] failed. The election has ended, so exit, and let Kubernetes restart your container.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum ControllerError {
    /// The controller's future completed before a shutdown.
    #[error("the controller has ended before a shutdown. Its future must run until SIGTERM")]
    ControllerEnded,
    /// The controller or a reconcile panicked, with this message.
    #[error("the controller panicked: {0}")]
    Panicked(String),
    /// The controller or a reconcile blocks its thread, so it cannot be cancelled. Only an election with a watchdog reports this.
    #[error("the controller or a reconcile blocks its thread. Restart this replica, and look for a deadlock")]
    Blocked,
    /// The operating system refused a signal handler.
    #[error("cannot listen for SIGTERM and Ctrl-C")]
    Signals(#[source] io::Error),
    /// The lock was not released in time.
    #[error(transparent)]
    Unfinished(#[from] Unfinished),
}

impl Election {
    /// Wraps the reconciler of a kube-rs `Controller`, so that only the leader calls it. A standby returns `Ok(skipped)` at once. So does a
    /// reconcile that is dropped because leadership was lost. [`run_until_shutdown`](Self::run_until_shutdown) has an example.
    ///
    /// Errors go to your error policy, and do not show the stream as `Failing`: one bad object must not replace the leader.
    ///
    /// If `reconcile` is a closure, write the types of its parameters: `|object: Arc<Pod>, context: Arc<Context>|`.
    #[allow(
        clippy::type_complexity,
        reason = "an alias would hide it in the documentation"
    )]
    pub fn gate<R, A, B, F, T, E>(
        &self,
        mut reconcile: R,
        skipped: T,
    ) -> impl FnMut(A, B) -> Pin<Box<dyn Future<Output = Result<T, E>> + Send>> + use<R, A, B, F, T, E>
    where
        R: FnMut(A, B) -> F,
        F: Future<Output = Result<T, E>> + Send + 'static,
        T: Clone + Send + 'static,
        E: Send + 'static,
    {
        let election = self.clone();
        let replaced = REPLACED.try_with(Clone::clone).unwrap_or_default();
        move |object, context| {
            let skipped = skipped.clone();
            let entered = election.0.state.borrow().enter();
            // A replaced controller has a stale cache, and can still get here: a new term may begin in the middle of its last
            // poll, and a controller that the user has spawned is never dropped.
            let Some((term, running)) = entered.filter(|_| !replaced.is_cancelled()) else {
                return Box::pin(async { Ok(skipped) });
            };
            term.progress_if_idle();
            let counted = (running, term.reconciles.token());
            let work = reconcile(object, context);
            Box::pin(async move {
                let _counted = counted;
                let done = term.run(work).await;
                term.leadership.progress();
                done.unwrap_or(Ok(skipped))
            })
        }
    }

    /// Runs a controller **on every replica** until SIGTERM, Ctrl-C or a call of [`resign`](Self::resign). Then it lets the running
    /// reconciles finish, and releases the lock. Wrap the reconciler in [`gate`](Self::gate), so that only the leader reconciles.
    ///
    /// ```no_run
    /// # use std::sync::Arc;
    /// # use futures_util::StreamExt;
    /// # use k8s_openapi::api::core::v1::Pod;
    /// # use kube::runtime::{Config, Controller, controller::Action, watcher};
    /// # use leasewarden::{LeaderElector, LeaseLockService};
    /// # async fn reconcile(_: Arc<Pod>, _: Arc<()>) -> kube::Result<Action> { Ok(Action::await_change()) }
    /// # fn error_policy(_: Arc<Pod>, _: &kube::Error, _: Arc<()>) -> Action { Action::await_change() }
    /// # async fn example(api: kube::Api<Pod>, context: Arc<()>) -> Result<(), Box<dyn std::error::Error>> {
    /// let election = LeaderElector::new(LeaseLockService::connect().await?).campaign("controller")?;
    /// election.run_until_shutdown(|| {
    ///     Controller::new(api.clone(), watcher::Config::default())
    ///         .with_config(Config::default().concurrency(16))
    ///         .reconcile_all_on(election.elected())
    ///         .run(election.gate(reconcile, Action::await_change()), error_policy, context.clone())
    ///         .for_each(|_| async {})
    /// }).await?;
    /// # Ok(()) }
    /// ```
    ///
    /// * **After an outage of the store**, a standby or a former leader drops its controller, and calls `controller` again. The old one
    ///   has a stale cache, and would wait out its backoff. So create your reflectors inside the closure. Join several controllers
    ///   there instead of spawning them, so that they are dropped too. If you create your `Client` there as well, it has no
    ///   connection that died silently.
    /// * **With a [watchdog](crate::LeaderElector::watchdog)**, each completed reconcile is progress, and so is having none to run.
    /// * **A shutdown** cancels the reconciles after the [drain timeout](crate::LeaderElector::drain_timeout), or on a second Ctrl-C. Unless
    ///   you have set that timeout, it ends within 25 s. Signals no longer end the process by themselves, so exit when this returns.
    ///
    /// # Errors
    /// [`ControllerError`] if the controller ends, panics or is blocked, or if the lock was not released in time. To stop for a reason of
    /// your own, call `resign` instead of kube's `graceful_shutdown_on`.
    ///
    /// Tokio waits for a blocked thread, so your process may be unable to exit. Give it a [liveness probe](Self::serve_probes), which fails
    /// once the controller has failed.
    ///
    /// # Panics
    /// If the Tokio runtime lacks timers or I/O. `#[tokio::main]` has both.
    ///
    /// # Cancellation
    /// If you drop the future, the controller is dropped and the election ends. Await `resign` then, so that the lock is released before
    /// your program exits.
    pub fn run_until_shutdown<C, F>(
        &self,
        controller: C,
    ) -> impl Future<Output = Result<(), ControllerError>> + use<C, F>
    where
        C: FnMut() -> F,
        F: Future<Output = ()>,
    {
        // Resign if the future is dropped, because a replica without a controller must not keep leading.
        let election = DropGuard::new(self.clone(), |election| {
            let runtime = election.0.settings.locks.clock().runtime();
            let _entered = runtime.enter();
            let _ = election.resign(election.shutdown_limit()).now_or_never();
        });
        async move {
            let signal = async { stop_signal()?.map(|_| Ok(())).await };
            Self::clone(&election)
                .run_until(signal, tokio::signal::ctrl_c(), controller)
                .await
        }
    }

    async fn run_until<F: Future<Output = ()>>(
        self,
        signal: impl Future<Output = io::Result<()>>,
        second_signal: impl Future<Output = io::Result<()>>,
        controller: impl FnMut() -> F,
    ) -> Result<(), ControllerError> {
        let mut stop = pin!(async {
            let mut state = self.0.state.subscribe();
            select! {
                signal = signal => signal.map_err(ControllerError::Signals),
                _ = state.wait_for(|state| state.has_resigned) => Ok(()),
            }
        });
        let mut running = Box::pin(self.supervise(controller).fuse());
        // Spawn the check on the store's runtime, because the timers of the caller's runtime stop if all its threads are blocked.
        let runtime = self.0.settings.locks.clock().runtime();
        let blocked = AbortOnDropHandle::new(runtime.spawn(self.clone().fail_if_blocked()));
        let mut result = select! {
            biased;
            stopped = &mut stop => stopped,
            // Do not await `resign`, which would wait for the blocked reconcile.
            Ok(Some(error)) = blocked => return Err(error),
            ended = &mut running => match ended {
                Ok(()) => timeout(SIGNAL_DELAY, stop).await.unwrap_or(Err(ControllerError::ControllerEnded)),
                panicked => panicked,
            },
        };
        if let Err(error) = &result {
            self.report_failure(error);
        }
        let mut resign = pin!(self.resign(self.shutdown_limit()));
        let mut second_signal = pin!(second_signal.fuse());
        log!(info, target: ELECTION, %stream = self.0.stream, "shutting down, once the running reconciles have finished");
        loop {
            select! {
                biased;
                resigned = &mut resign => return result.and(resigned.map_err(Into::into)),
                ended = &mut running => result = result.and(ended),
                Ok(()) = &mut second_signal => running.set(Fuse::terminated()),
            }
        }
    }

    /// Runs the controller, and recreates it after each outage of the store. Completes when the controller returns or panics.
    async fn supervise<F: Future<Output = ()>>(
        &self,
        mut controller: impl FnMut() -> F,
    ) -> Result<(), ControllerError> {
        loop {
            let recovery = self.0.outage_tracker.next_recovery();
            let running = REPLACED.scope(recovery.clone(), async { controller().await });
            select! {
                biased;
                () = recovery.cancelled() => {}
                never = self.feed_watchdog() => match never {},
                ended = AssertUnwindSafe(running).catch_unwind() => {
                    return ended.map_err(|panic| ControllerError::Panicked(panic_message(panic)));
                }
            }
            log!(info, target: ELECTION, %stream = self.0.stream, "the outage is over. Restarting the controller, so that its cache is current");
        }
    }

    /// Sends heartbeats, and reports progress while no reconcile runs. This runs in the controller's task on purpose, so that
    /// both stop if the controller blocks.
    async fn feed_watchdog(&self) -> Infallible {
        let watchdog = match self.0.settings.watchdog {
            Some(watchdog) => watchdog,
            None => pending().await,
        };
        loop {
            if let Some(term) = &self.0.state.borrow().term {
                term.progress_if_idle();
            }
            self.0.heartbeat.notify_waiters();
            sleep((watchdog / 4).min(Duration::from_secs(1))).await;
        }
    }

    /// After each term, checks that its reconciles end, and that the controller's task still sends heartbeats. Without a watchdog
    /// there is no timeout for that, so this returns `None` at once.
    async fn fail_if_blocked(self) -> Option<ControllerError> {
        let limit = self.0.settings.watchdog?.max(self.0.settings.ttl.as_duration());
        let mut state = self.0.state.subscribe();
        loop {
            let (over, reconciles) = {
                let state = state.wait_for(|state| state.term.is_some()).await.ok()?;
                let term = state.term.as_ref()?;
                (term.over.clone(), term.reconciles.clone())
            };
            over.cancelled().await;
            reconciles.close();
            if timeout(limit, join(reconciles.wait(), self.0.heartbeat.notified()))
                .await
                .is_err()
            {
                self.report_failure(&ControllerError::Blocked);
                return Some(ControllerError::Blocked);
            }
        }
    }

    fn report_failure(&self, error: &ControllerError) {
        self.0.coordinator.fail_liveness();
        if let Some(leadership) = self.leadership() {
            // A panic message may contain user data, so it goes only to the log, and not into the lock.
            leadership.fail(match error {
                ControllerError::Panicked(_) => "panicked",
                _ => "the controller has ended",
            });
        }
        let error = error.to_string();
        log!(error, target: ELECTION, %stream = self.0.stream, error, "resigning, because the controller does not run");
    }

    fn shutdown_limit(&self) -> Duration {
        let own = shutdown_limit(self.0.settings.drain_timeout);
        self.0.resign_limit.get().copied().unwrap_or(own)
    }
}

#[cfg(test)]
mod tests;
