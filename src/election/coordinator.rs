//! [`LeaderElectionCoordinator`]: starts and stops the work of a program's streams.

mod liveness;
mod permissions;
mod probe_thread;
mod probes;
mod shutdown;
pub(super) mod signals;
mod status;
mod stopping;
pub(super) mod stream;

use std::{
    collections::BTreeMap,
    fmt,
    sync::{Arc, Mutex, MutexGuard},
    time::SystemTime,
};

use tokio::{runtime::Handle, sync::watch};
use tokio_util::sync::CancellationToken;

use self::{
    liveness::Liveness,
    probes::Probes,
    shutdown::Shutdown,
    stream::{CURRENT_STREAM, RegisteredStream},
};
pub(crate) use self::{permissions::Permissions, signals::stop_signal};
pub use self::{
    stopping::Unfinished,
    stream::{DeploymentMode, Role, StreamStatus, WorkEnd},
};
use super::{elector::LeaderElector, leadership::Leadership};
use crate::{
    lock::{InvalidInput, StreamName},
    support::mutex::lock,
};

/// Runs services: the work of one or more streams, each on one replica at a time.
///
/// For each stream it waits until this process leads, runs the work, releases the lock, and starts over.
///
/// When you stop a stream, its work is asked to end ([`Leadership::stop_requested`]) and is dropped after the
/// [drain timeout](LeaderElector::drain_timeout). When leadership is lost, the work is dropped at once. If you drop the coordinator, it stops all
/// streams, but does not wait for them.
///
/// If a clone of a lost [`Leadership`] outlives the work, this process competes again after the drain timeout, as other replicas already may.
/// After a stall, it waits until the clone is dropped, and the [status](Self::status) says so.
///
/// Work may stop its own stream. Such a call does not wait for that stream, whose lock is released when the work has ended.
///
/// [This guide](https://github.com/leasewarden/leasewarden/blob/main/docs/rust-kubernetes.md) takes such a program into a cluster.
///
/// ```no_run
/// # use leasewarden::{DeploymentMode, LeaderElectionCoordinator, LeaderElector, LeaseLockService};
/// # #[tokio::main]
/// # async fn main() -> Result<(), Box<dyn std::error::Error>> {
/// let coordinator = LeaderElectionCoordinator::new(LeaderElector::new(LeaseLockService::connect().await?));
/// coordinator.register_fallible("invoices", DeploymentMode::SingleLeader, |leadership| async move {
///     println!("leading {}", leadership.stream());
///     leadership.stop_requested().await;
///     std::io::Result::Ok(())
/// })?;
/// coordinator.run_until_shutdown().await?;
/// # Ok(()) }
/// ```
pub struct LeaderElectionCoordinator {
    /// Keep this field first, so that it is dropped first. Otherwise, the probe thread would drop the user's work, outside the user's runtime.
    probes: Probes,
    elector: Arc<LeaderElector>,
    liveness: Option<Arc<Liveness>>,
    streams: Arc<Mutex<Registry>>,
    /// The runs of unregistered streams, until they have stopped. A shutdown waits for them, and so does a new stream of the same name.
    leaving: Arc<Mutex<BTreeMap<StreamName, Run>>>,
}

#[derive(Default)]
struct Registry {
    entries: BTreeMap<StreamName, Entry>,
    shutdown: Arc<Shutdown>,
    /// The permission check, and the stream that it checks: the first one that needs a lock. A check for each of thousands of
    /// streams would slow down the start.
    permissions: Option<(StreamName, Permissions)>,
}

struct Entry {
    stream: Arc<RegisteredStream>,
    run: Option<Run>,
}

/// One run of a stream, from its start until it has stopped.
#[derive(Clone, Default)]
struct Run {
    stop: CancellationToken,
    /// Cancelled when the run has stopped.
    stopped: CancellationToken,
}

impl Run {
    fn is_active(&self) -> bool {
        !self.stop.is_cancelled() && !self.stopped.is_cancelled()
    }
}

/// Why a call of [`LeaderElectionCoordinator`] failed.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum CoordinatorError {
    /// The name cannot be used.
    #[error(transparent)]
    Invalid(#[from] InvalidInput),
    /// A stream with this name is registered already.
    #[error("stream {0} is registered already. Choose another name")]
    Duplicate(StreamName),
    /// No stream with this name is registered.
    #[error("stream {0} is not registered. Call `register` first")]
    Unknown(String),
    /// The coordinator was shut down.
    #[error("the coordinator was shut down. To start streams again, create another one")]
    ShutDown,
    /// There is no Tokio runtime to run the work on.
    #[error("there is no Tokio runtime here. Start streams inside one")]
    NoRuntime,
    /// The operating system refused a signal handler, for this reason.
    #[error("cannot listen for SIGTERM and Ctrl-C: {0}. Call `start_all` and `shutdown` instead")]
    Signals(String),
    /// Some streams did not stop in time.
    #[error(transparent)]
    Unfinished(#[from] Unfinished),
}

impl LeaderElectionCoordinator {
    /// Creates a coordinator without streams. All its streams use the locks, the TTL and the name of `elector`.
    pub fn new(elector: LeaderElector) -> Self {
        Self::without_placement(elector.with_placement())
    }

    /// Like [`new`](Self::new), but no `pause` or `transfer` can stop the work, unless `elector` has joined `placement` itself.
    pub(crate) fn without_placement(mut elector: LeaderElector) -> Self {
        // Do not share this state with other clones of the elector: a shutdown must affect only this coordinator's releases.
        elector.shared.releases = Arc::default();
        let ttl = elector.settings.ttl.as_duration();
        let watchdog = elector.settings.watchdog;
        let liveness = watchdog.map(|watchdog| Arc::new(Liveness::new(watchdog, ttl)));
        if let Some(liveness) = liveness.clone() {
            elector.shared.observers.push(liveness);
        }
        Self {
            liveness,
            elector: Arc::new(elector),
            streams: Arc::default(),
            leaving: Arc::default(),
            probes: Probes::default(),
        }
    }

    /// Spreads the streams over all replicas that call this, so that their numbers of streams differ by one at most.
    ///
    /// This stops healthy work: a stream that moves ends as if you had [stopped](Self::stop) it, and this process stands by for it again. It
    /// costs one write every 5 s. [This guide](https://github.com/leasewarden/leasewarden/blob/main/docs/spread.md) has more.
    #[must_use]
    pub fn spread(self) -> Self {
        self.elector.spread(false);
        self
    }

    /// Spreads as `leasewarden run` does: processes with the same name count as one replica.
    #[cfg(test)]
    pub(crate) fn spread_with_namesakes(self) -> Self {
        self.elector.spread(true);
        self
    }

    /// Adds a stream, but does not [start](Self::start) it yet.
    ///
    /// `work` runs each time this process becomes the leader. If it returns or panics, the lock is released, and this process
    /// competes again after a backoff. The backoff is at most a 15th of the TTL at first, and doubles each time, up to four TTLs.
    /// It is reset once the work has run for a TTL.
    ///
    /// A return does not count as a failure. For work that can fail, use [`register_fallible`](Self::register_fallible).
    ///
    /// # Errors
    /// [`CoordinatorError::Duplicate`] or [`CoordinatorError::Invalid`] if the name cannot be used.
    pub fn register<F>(
        &self,
        stream: impl AsRef<str>,
        mode: DeploymentMode,
        work: impl Fn(Leadership) -> F + Send + Sync + 'static,
    ) -> Result<(), CoordinatorError>
    where
        F: Future<Output = ()> + Send + 'static,
    {
        let name = StreamName::new(stream)?;
        let mut streams = self.streams();
        if streams.entries.contains_key(&name) {
            return Err(CoordinatorError::Duplicate(name));
        }
        // Check now instead of in `start`. Otherwise a readiness probe between the two calls would pass, and let a rollout
        // continue.
        if mode == DeploymentMode::SingleLeader && streams.permissions.is_none() {
            streams.permissions = Some((
                name.clone(),
                Permissions::check(&*self.elector.settings.locks, Some(&name)),
            ));
        }
        let status = StreamStatus {
            stream: name.clone(),
            role: Role::Stopped,
            since: SystemTime::now(),
            token: None,
            last_end: None,
            problem: None,
        };
        let stream = Arc::new(RegisteredStream {
            name: name.clone(),
            mode,
            work: Box::new(move |leadership| Box::pin(work(leadership))),
            elector: Arc::clone(&self.elector),
            liveness: self.liveness.clone(),
            shutdown: Arc::clone(&streams.shutdown),
            status: watch::Sender::new(status),
        });
        let run = lock(&self.leaving).remove(&name);
        streams.entries.insert(name, Entry { stream, run });
        Ok(())
    }

    /// Stops a stream and removes it. Completes when its lock is released. You can [register](Self::register) its name again.
    ///
    /// # Errors
    /// [`CoordinatorError::Unknown`] if it is not registered.
    ///
    /// # Cancellation
    /// If you drop the future, the stream still stops and is removed.
    pub async fn unregister(&self, stream: impl AsRef<str>) -> Result<(), CoordinatorError> {
        let name = StreamName::new(stream)?;
        let entry = {
            let mut streams = self.streams();
            let mut leaving = lock(&self.leaving);
            let entry = streams
                .entries
                .remove(&name)
                .ok_or_else(|| CoordinatorError::Unknown(name.to_string()))?;
            // A denial may be specific to this stream's name, so discard a check that has not passed. The next `register` starts
            // a new one.
            streams
                .permissions
                .take_if(|(checked, permissions)| *checked == name && permissions.problem().is_some());
            if let Some(run) = entry.run.clone()
                && !run.stopped.is_cancelled()
            {
                run.stop.cancel();
                leaving.insert(name.clone(), run);
            }
            entry
        };
        self.stop_run(name.as_str(), entry.run).await;
        Ok(())
    }

    /// Starts a stream. Does nothing if it already runs. If it is just stopping, it starts again after that.
    ///
    /// The work runs on the Tokio runtime in which you call this.
    ///
    /// # Errors
    /// [`CoordinatorError::Unknown`], [`CoordinatorError::ShutDown`] or [`CoordinatorError::NoRuntime`].
    pub fn start(&self, stream: impl AsRef<str>) -> Result<(), CoordinatorError> {
        let mut streams = self.streams();
        let runtime = streams.runtime()?;
        self.start_run(streams.entry(stream.as_ref())?, &runtime);
        Ok(())
    }

    /// Starts all streams that are registered now.
    ///
    /// # Errors
    /// [`CoordinatorError::ShutDown`] or [`CoordinatorError::NoRuntime`].
    pub fn start_all(&self) -> Result<(), CoordinatorError> {
        let mut streams = self.streams();
        let runtime = streams.runtime()?;
        for entry in streams.entries.values_mut() {
            self.start_run(entry, &runtime);
        }
        Ok(())
    }

    /// Stops a stream, and completes when its lock is released. You can [start](Self::start) it again.
    ///
    /// # Errors
    /// [`CoordinatorError::Unknown`] if it is not registered.
    ///
    /// # Cancellation
    /// If you drop the future, the stream still stops.
    pub async fn stop(&self, stream: impl AsRef<str>) -> Result<(), CoordinatorError> {
        let run = self.streams().entry(stream.as_ref())?.run.clone();
        self.stop_run(stream.as_ref(), run).await;
        Ok(())
    }

    /// Stops a stream and starts it again, so that another instance can lead it. Completes when its lock is released.
    ///
    /// # Errors
    /// As for [`start`](Self::start).
    ///
    /// # Cancellation
    /// If you drop the future, the stream still restarts.
    pub async fn restart(&self, stream: impl AsRef<str>) -> Result<(), CoordinatorError> {
        let run = {
            let mut streams = self.streams();
            let runtime = streams.runtime()?;
            let entry = streams.entry(stream.as_ref())?;
            let run = entry.run.clone();
            if let Some(run) = &run {
                run.stop.cancel();
            }
            // Queue the next run before waiting, because the caller may drop this future during the wait.
            self.start_run(entry, &runtime);
            run
        };
        self.stop_run(stream.as_ref(), run).await;
        Ok(())
    }

    /// Spawns the stream's loop, unless one is active. The new loop first waits until the previous run has stopped.
    fn start_run(&self, entry: &mut Entry, runtime: &Handle) {
        if entry.run.as_ref().is_some_and(Run::is_active) {
            return;
        }
        let run = Run::default();
        let stop = run.stop.clone();
        let stopped = run.stopped.clone().drop_guard();
        let before = entry.run.replace(run).map(|before| before.stopped);
        let stream = Arc::clone(&entry.stream);
        let leaving = Arc::clone(&self.leaving);
        runtime.spawn(async move {
            if let Some(before) = before {
                before.cancelled().await;
            }
            stream.run(&stop).await;
            drop(stopped);
            let mut leaving = lock(&leaving);
            if leaving
                .get(&stream.name)
                .is_some_and(|run| run.stopped.is_cancelled())
            {
                leaving.remove(&stream.name);
            }
        });
    }

    /// Asks `run` to stop, and waits until it has. A call from the stream's own work does not wait, because that would deadlock.
    async fn stop_run(&self, stream: &str, run: Option<Run>) {
        let Some(run) = run else { return };
        run.stop.cancel();
        if !self.is_called_by(stream) {
            run.stopped.cancelled().await;
        }
    }

    /// Whether the current task is the work of this coordinator's `stream`.
    fn is_called_by(&self, stream: &str) -> bool {
        let is_same_stream = |caller: &Arc<RegisteredStream>| {
            Arc::ptr_eq(&caller.elector, &self.elector) && caller.name.as_str() == stream
        };
        CURRENT_STREAM.try_with(is_same_stream).unwrap_or(false)
    }

    fn streams(&self) -> MutexGuard<'_, Registry> {
        lock(&self.streams)
    }
}

impl Registry {
    /// The runtime to start streams on.
    fn runtime(&self) -> Result<Handle, CoordinatorError> {
        if self.shutdown.has_begun() {
            return Err(CoordinatorError::ShutDown);
        }
        Handle::try_current().map_err(|_| CoordinatorError::NoRuntime)
    }

    fn entry(&mut self, stream: &str) -> Result<&mut Entry, CoordinatorError> {
        let name = StreamName::new(stream)?;
        self.entries
            .get_mut(&name)
            .ok_or_else(|| CoordinatorError::Unknown(stream.to_owned()))
    }
}

impl Drop for LeaderElectionCoordinator {
    /// Asks all streams to stop, and does not wait for them.
    fn drop(&mut self) {
        for entry in self.streams().entries.values() {
            if let Some(run) = &entry.run {
                run.stop.cancel();
            }
        }
    }
}

impl fmt::Debug for LeaderElectionCoordinator {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("LeaderElectionCoordinator")
            .field("elector", &self.elector)
            .field("streams", &self.statuses())
            .finish_non_exhaustive()
    }
}

#[cfg(test)]
mod lifecycle_tests;
#[cfg(test)]
mod random_tests;
#[cfg(test)]
mod tests;
