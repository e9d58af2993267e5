//! Shuts a coordinator down, on a signal or on a call. `shutdown` decides when each stream is asked to stop.

use std::{convert::Infallible, future::pending, io, sync::Arc, time::Duration};

use futures_util::FutureExt;
use tokio::{
    join, select,
    time::{Instant, timeout},
};

use super::{
    CoordinatorError, Entry, LeaderElectionCoordinator, Role, Run,
    shutdown::RunningStream,
    signals::{shutdown_limit, stop_signal},
};
use crate::{
    lock::StreamName,
    support::{
        log::{flush, log},
        mutex::lock,
        telemetry::ELECTION,
    },
};

/// Some streams did not stop within the limit of [`shutdown`](LeaderElectionCoordinator::shutdown). Exit anyway: their locks then
/// expire.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("these streams did not stop in time, and their locks will expire once this process has exited: {}", list(.streams))]
#[non_exhaustive]
pub struct Unfinished {
    /// The names of the streams that did not stop.
    pub streams: Vec<StreamName>,
}

fn list(streams: &[StreamName]) -> String {
    streams
        .iter()
        .map(StreamName::as_str)
        .collect::<Vec<_>>()
        .join(", ")
}

impl LeaderElectionCoordinator {
    /// [Starts all streams](Self::start_all), waits for SIGTERM or Ctrl-C, and [shuts down](Self::shutdown): the work may finish, and
    /// the locks are released. If another task calls `shutdown`, this returns when that shutdown is over.
    ///
    /// The work is cancelled after the [drain timeout](crate::LeaderElector::drain_timeout), or on a second Ctrl-C. Unless you have set that timeout,
    /// the shutdown ends within 25 s. Signals no longer end the process by themselves, so exit when this returns.
    ///
    /// Work that blocks its thread cannot be cancelled. It can also delay this call, and Tokio waits for it when `main` returns. So run
    /// blocking code with `spawn_blocking`, and call [`std::process::exit`] after an error if it can hang.
    ///
    /// # Errors
    /// [`CoordinatorError::Unfinished`] if some streams did not stop in time, [`CoordinatorError::Signals`] or [`CoordinatorError::NoRuntime`].
    ///
    /// # Panics
    /// If the Tokio runtime lacks timers or I/O. `#[tokio::main]` has both.
    ///
    /// # Cancellation
    /// If you drop the future before a shutdown, the streams keep running. Await `shutdown` then, before your program exits.
    pub async fn run_until_shutdown(&self) -> Result<(), CoordinatorError> {
        tokio::runtime::Handle::try_current().map_err(|_| CoordinatorError::NoRuntime)?;
        // Install the handlers before starting the streams, so that a signal cannot kill the process while it holds a lock.
        let signal = stop_signal().map_err(|error| CoordinatorError::Signals(error.to_string()))?;
        self.run_until(signal.map(drop), tokio::signal::ctrl_c()).await
    }

    async fn run_until(
        &self,
        signal: impl Future<Output = ()>,
        second_signal: impl Future<Output = io::Result<()>>,
    ) -> Result<(), CoordinatorError> {
        match self.start_all() {
            // `ShutDown` is no error here, because another task may already have called `shutdown`.
            Ok(()) | Err(CoordinatorError::ShutDown) => {}
            Err(error) => return Err(error),
        }
        let shutdown = Arc::clone(&self.streams().shutdown);
        let limit_of_caller = select! {
            biased;
            left = shutdown.begun() => Some(left),
            () = signal => None,
        };
        log!(info, target: ELECTION, "shutting down, once the running work has finished");
        let own_limit = shutdown_limit(self.elector.settings.drain_timeout);
        let stopped = async {
            match limit_of_caller {
                // Another task has called `shutdown`, so only wait. A second call would override its pacing and its timeout.
                Some(left) => join!(self.wait_until_stopped(left), self.elector.leave(left / 10)).0,
                None => self.shutdown(own_limit).await,
            }
        };
        let result = select! {
            biased;
            result = stopped => result,
            never = self.cancel_work_on(second_signal) => match never {},
        };
        if let Err(error) = &result {
            // Log the error too: if work blocks a thread, the runtime cannot shut down, and `main` never prints its result.
            log!(error, target: ELECTION, "{error}");
        }
        flush().await;
        Ok(result?)
    }

    async fn cancel_work_on(&self, signal: impl Future<Output = io::Result<()>>) -> Infallible {
        if signal.await.is_ok() {
            self.streams().shutdown.abort_work.cancel();
            for (_, run) in self.runs() {
                run.stop.cancel();
            }
        }
        pending().await
    }

    /// Stops all streams for good, and completes when their locks are released. Call it before your program exits, unless you use
    /// [`run_until_shutdown`](Self::run_until_shutdown).
    ///
    /// The streams that this process leads stop one after another, and each keeps working until its turn comes. So each is without a
    /// leader only for a moment, even if there are hundreds. The next turn comes when the store has answered the releases so far, or
    /// earlier if `limit` requires it. Work that is slow to stop delays the others by a tenth of the TTL at most. Work that still runs
    /// after nine tenths of `limit` is dropped, so that its lock can be released.
    ///
    /// Choose a `limit` a few seconds above the [drain timeout](crate::LeaderElector::drain_timeout), and add the time of two writes for each stream. If you
    /// keep the default drain timeout and it does not fit, the last stream may get only a tenth of `limit` to finish. The Pod's
    /// `terminationGracePeriodSeconds` must cover `limit` and your `preStop` hook.
    ///
    /// A standby whose acquisition has no answer waits for 2 s, or for an eighth of the TTL if that is longer. If that acquisition was
    /// applied and your program exits, the lock stays held until it expires. So does a lock whose release fails for a TTL, or gets only
    /// [`ActionRequired`](crate::LockError::ActionRequired) for 5 s, as without a permission. That logs a warning, but is no error.
    ///
    /// ```no_run
    /// # use std::time::Duration;
    /// # async fn example(coordinator: leasewarden::LeaderElectionCoordinator, listener: tokio::net::TcpListener) -> anyhow::Result<()> {
    /// # let (routes, stop) = (axum::Router::new(), tokio_util::sync::CancellationToken::new());
    /// let server = axum::serve(listener, routes).with_graceful_shutdown(stop.clone().cancelled_owned());
    /// let server = tokio::spawn(server.into_future());
    /// coordinator.start_all()?;
    /// stop.cancelled().await; // your signal handler cancels this token
    /// coordinator.shutdown(Duration::from_secs(25)).await?;
    /// server.await??;
    /// # Ok(()) }
    /// ```
    ///
    /// # Errors
    /// [`Unfinished`] if some streams did not stop within `limit`.
    ///
    /// # Cancellation
    /// If you drop the future, the streams still stop.
    pub async fn shutdown(&self, limit: Duration) -> Result<(), Unfinished> {
        let mut working = Vec::new();
        let mut stop_of_caller = None;
        let shutdown = {
            let streams = self.streams();
            streams.shutdown.begin(limit);
            for (name, Entry { stream, run }) in &streams.entries {
                let Some(run) = run else { continue };
                // Dropping this guard stops the run. A standby's guard drops in this iteration, and those of running work are
                // kept for later.
                let stop = run.stop.clone().drop_guard();
                if self.is_called_by(name.as_str()) {
                    stop_of_caller = Some(stop);
                } else if matches!(stream.status.borrow().role, Role::Leader | Role::AllInstances) {
                    working.push(RunningStream {
                        stop,
                        stopped: run.stopped.clone(),
                    });
                }
            }
            Arc::clone(&streams.shutdown)
        };
        let begun = Instant::now();
        let left = || limit.saturating_sub(begun.elapsed());
        let ask_all = async {
            self.elector.leave(limit / 10).await;
            let releases = &self.elector.shared.releases.in_flight;
            shutdown
                .stop_staggered(working, releases, &self.elector.settings, left())
                .await;
        };
        let _ = timeout(limit, ask_all).await;
        drop(stop_of_caller);
        self.wait_until_stopped(left()).await
    }

    async fn wait_until_stopped(&self, limit: Duration) -> Result<(), Unfinished> {
        let mut runs = self.runs();
        runs.retain(|(name, _)| !self.is_called_by(name.as_str()));
        let all = async {
            for (_, run) in &runs {
                run.stopped.cancelled().await;
            }
        };
        let _ = timeout(limit, all).await;
        runs.retain(|(_, run)| !run.stopped.is_cancelled());
        if runs.is_empty() {
            return Ok(());
        }
        let streams = runs.into_iter().map(|(name, _)| name).collect();
        Err(Unfinished { streams })
    }

    /// The runs of all streams, including unregistered streams that are still stopping.
    fn runs(&self) -> Vec<(StreamName, Run)> {
        let streams = self.streams();
        let registered = streams
            .entries
            .iter()
            .filter_map(|(name, entry)| Some((name.clone(), entry.run.clone()?)));
        registered.chain(lock(&self.leaving).clone()).collect()
    }
}

#[cfg(test)]
mod tests;
