//! [`LeaderElector`]: has the settings of an election, and waits for a lock.

use std::{
    collections::HashMap,
    sync::{Arc, Mutex},
    time::Duration,
};

use tokio::{
    sync::{oneshot, watch},
    time::timeout,
};
use tokio_util::sync::CancellationToken;

use super::{
    events::{ElectionEvent, Listener},
    instance::{Answer, Instance, release::Releases, standby::Stall},
    leader::Leader,
    leadership::Leadership,
    liveness::Liveness,
    outage::OutageTracker,
    queue::{Queues, YIELD},
    warnings::RetryWarnings,
};
use crate::{
    lock::{InstanceId, InvalidInput, LastError, LockError, LockService, StreamName, Ttl},
    placement::Replica,
    support::{log::emit, mutex::lock, telemetry::ELECTION},
};

/// The shortest watchdog. A lower value would stop healthy work on a busy machine, and is probably a mistake in the unit.
const WATCHDOG_MIN: Duration = Duration::from_millis(100);

/// The minimum timeout for `lead_unless` to release a lock that it may have acquired before it gave up.
const CLEANUP_TIMEOUT: Duration = Duration::from_secs(2);

/// Has the store and the settings for each kind of lock. Cheap to clone. [Choose an API](crate#choose-an-api) says how to go on.
///
/// ```no_run
/// use leasewarden::{LeaderElector, LeaseLockService, Ttl};
///
/// # async fn example() -> Result<(), Box<dyn std::error::Error>> {
/// let elector = LeaderElector::new(LeaseLockService::connect().await?).ttl(Ttl::from_secs(30)?);
/// # Ok(()) }
/// ```
#[derive(Clone)]
#[allow(clippy::struct_excessive_bools, reason = "these are independent settings")]
pub struct LeaderElector {
    pub(super) locks: Arc<dyn LockService>,
    pub(crate) name: String,
    pub(super) ttl: Ttl,
    pub(super) min_hold: Duration,
    /// How long before the end of a grant the work is stopped.
    pub(super) grace_period: Duration,
    /// How long to wait while another instance holds the lock.
    pub(super) wait: Duration,
    /// How long an acquisition is retried while the store gives no definite answer, even if `wait` is over.
    pub(super) store_timeout: Duration,
    /// Set by [`with_last_error`](Self::with_last_error).
    pub(super) last_error: Option<Arc<LastError>>,
    /// Set by `try_lead`. Its work counts as a job, so a release without an outcome is reported as finished.
    pub(super) tries_once: bool,
    /// Whether the work is known to end by itself, as a job or a plain lock does.
    pub(super) is_finite: bool,
    pub(super) is_last_in_line: bool,
    pub(super) crash_takeover: bool,
    pub(super) watchdog: Option<Duration>,
    /// `None` stands for the TTL.
    pub(super) drain_timeout: Option<Duration>,
    /// Whether requests tell the store how the work is doing.
    pub(super) reports: bool,
    /// The streams whose work has recently stalled in this process.
    pub(super) stalls: Arc<Mutex<HashMap<StreamName, Stall>>>,
    pub(super) queues: Arc<Queues>,
    pub(super) retry_warnings: Arc<RetryWarnings>,
    pub(super) listener: Listener,
    /// The channel behind `Election::leader`, in which a standby publishes the current holder.
    pub(super) leader: Option<watch::Sender<Leader>>,
    /// Set only for an `Election`, which restarts its controller after an outage.
    pub(super) outage_tracker: Option<Arc<OutageTracker>>,
    pub(super) liveness: Option<Arc<Liveness>>,
    /// This process's membership in `placement`. Set by [`with_placement`](Self::with_placement).
    pub(crate) replica: Option<Arc<Replica>>,
    pub(super) releases: Arc<Releases>,
    /// Set if a lock has expired before its minimum hold was saved. See [`take_missed_hold`](Self::take_missed_hold).
    pub(super) missed_hold: Arc<Mutex<Option<oneshot::Receiver<()>>>>,
}

impl LeaderElector {
    /// Creates an elector that uses these locks, with the defaults of the methods below.
    pub fn new(locks: impl LockService + 'static) -> Self {
        Self {
            locks: Arc::new(locks),
            name: default_name(),
            ttl: Ttl::DEFAULT,
            min_hold: Duration::ZERO,
            grace_period: Duration::ZERO,
            wait: Duration::MAX,
            store_timeout: Duration::MAX,
            last_error: None,
            tries_once: false,
            is_finite: false,
            is_last_in_line: false,
            crash_takeover: false,
            watchdog: None,
            drain_timeout: None,
            reports: true,
            stalls: Arc::default(),
            queues: Arc::default(),
            retry_warnings: Arc::default(),
            listener: Listener::default(),
            leader: None,
            outage_tracker: None,
            liveness: None,
            replica: None,
            releases: Arc::default(),
            missed_hold: Arc::default(),
        }
    }

    /// Sets the name of this process. `kubectl get lease` shows it, followed by a random part. Default: the name of the Pod, from the
    /// variable `POD_NAME`, or else the host name.
    ///
    /// # Errors
    /// [`InvalidInput`] if the name is empty or too long, or has a control character.
    pub fn name(mut self, name: &str) -> Result<Self, InvalidInput> {
        InstanceId::unique(name)?;
        name.clone_into(&mut self.name);
        Ok(self)
    }

    /// Sets how long a lock stays held after its last renewal. Default: 15 s.
    ///
    /// With a shorter TTL, a crashed leader is replaced sooner. With a longer one, leaders survive longer outages of the API server. A
    /// leader renews its lock after each third of the TTL. [Choose a
    /// TTL](https://github.com/leasewarden/leasewarden/blob/main/docs/choose-a-ttl.md) compares some values.
    ///
    /// ```
    /// # use leasewarden::{LeaderElector, Ttl, lock::InMemoryLockService};
    /// let elector = LeaderElector::new(InMemoryLockService::new()).ttl(Ttl::from_secs(30)?);
    /// # Ok::<(), leasewarden::lock::InvalidInput>(())
    /// ```
    #[must_use]
    pub fn ttl(mut self, ttl: Ttl) -> Self {
        self.ttl = ttl;
        self
    }

    /// Keeps each lock held for at least this long after it was acquired, even if the leadership is released earlier and the process
    /// has exited. Use it for jobs that another instance must not run again soon afterwards. Default: zero.
    ///
    /// If the process crashes, the lock expires after its TTL. If it expires in an outage of the lock service, a warning says that the job
    /// may run again, and this process tries in the background to acquire it for the rest of the hold.
    #[must_use]
    pub fn min_hold(mut self, min_hold: Duration) -> Self {
        self.min_hold = min_hold;
        self
    }

    /// Lets a standby take over as soon as this process is known to have crashed, without waiting for the TTL. Turn it on only if your
    /// work ends with this process. It has no effect together with [`min_hold`](Self::min_hold). Default: off.
    ///
    /// On Kubernetes, the leader writes a line to its container's termination log, and the operator releases the lock when the Pod's
    /// status shows that line. [Set up the
    /// operator](https://github.com/leasewarden/leasewarden/blob/main/docs/crash-takeover.md) for that.
    /// SQLite uses a file lock. With other stores, or if anything is missing, the lock expires after its TTL.
    #[must_use]
    pub fn crash_takeover(mut self, enabled: bool) -> Self {
        self.crash_takeover = enabled;
        self
    }

    /// Ends a leadership whose work has not called [`Leadership::progress`] for this long, so that a standby takes over. If the work never
    /// calls it, this limits the time of a job. Default: no watchdog.
    ///
    /// The leadership is then [lost](Leadership::lost), so [`Leadership::run`] drops async work, and the lock is released. A blocked thread
    /// cannot be stopped. While it has a clone of the leadership, the lock is left to expire. **It may wake up beside the next leader**, so
    /// send the [token](Leadership::token) with its writes.
    ///
    /// ```
    /// # use std::time::Duration;
    /// # use leasewarden::{LeaderElector, lock::InMemoryLockService};
    /// let elector = LeaderElector::new(InMemoryLockService::new()).watchdog(Duration::from_secs(60))?;
    /// # Ok::<(), leasewarden::lock::InvalidInput>(())
    /// ```
    ///
    /// # Errors
    /// [`InvalidInput`] if the time is shorter than 100 ms.
    pub fn watchdog(mut self, time: Duration) -> Result<Self, InvalidInput> {
        self.watchdog = Some(check_watchdog(time)?);
        Ok(self)
    }

    /// Sets how long the work of an [`Election`](super::Election) or a coordinator may take to finish after it was asked to stop. The lock
    /// is renewed in the meantime. Default: the TTL.
    #[must_use]
    pub fn drain_timeout(mut self, timeout: Duration) -> Self {
        self.drain_timeout = Some(timeout);
        self
    }

    /// Calls `listener` for each [`ElectionEvent`]. It runs on the thread that also writes this library's log, so it cannot delay a
    /// renewal. If the listener or the log is too slow, events are dropped.
    ///
    /// ```
    /// # use leasewarden::{LeaderElector, election::ElectionEvent, lock::InMemoryLockService};
    /// let elector = LeaderElector::new(InMemoryLockService::new()).on_event(|event| {
    ///     if let ElectionEvent::Lost(lost) = event {
    ///         println!("{lost}"); // or count it
    ///     }
    /// });
    /// ```
    #[must_use]
    pub fn on_event(mut self, listener: impl Fn(&ElectionEvent) + Send + Sync + 'static) -> Self {
        self.listener = Listener::queued(listener);
        self
    }

    /// Waits until this process leads `stream`, then renews its lock in the background until you drop the [`Leadership`].
    ///
    /// This is the plain lock: pass your work to [`Leadership::run_and_release`]. Each call competes with all others, even with those of the same process.
    ///
    /// # Errors
    /// [`LockError::ActionRequired`] if `stream` cannot be a [`StreamName`], or if a person must solve a problem, such as a missing
    /// permission, and has not done so within a TTL.
    ///
    /// If the lock service does not answer, `lead` logs that and tries again.
    ///
    /// # Cancellation
    /// You can drop the future at any time. This process then no longer competes, and releases the lock if it has just acquired it.
    /// So [`tokio::time::timeout`] can limit the wait. Add the stream and the limit to its error, which names neither.
    pub async fn lead(&self, stream: impl AsRef<str>) -> Result<Leadership, LockError> {
        outcome(self.instance(stream.as_ref())?.start()).await
    }

    /// Leads `stream`, or returns an error if another instance leads it.
    ///
    /// If the lock service does not answer, this waits until it does. To limit that, use [`tokio::time::timeout`].
    ///
    /// # Errors
    /// [`LockError::Held`] if another instance leads, or [`LockError::ActionRequired`] as for [`lead`](Self::lead).
    ///
    /// # Cancellation
    /// As for [`lead`](Self::lead).
    ///
    /// ```
    /// # use leasewarden::{LeaderElector, LockError, lock::InMemoryLockService};
    /// # #[tokio::main(flavor = "current_thread", start_paused = true)]
    /// # async fn main() -> Result<(), LockError> {
    /// let elector = LeaderElector::new(InMemoryLockService::new());
    /// let leadership = elector.try_lead("cleanup").await?;
    /// assert!(matches!(elector.try_lead("cleanup").await, Err(LockError::Held { .. })));
    /// # leadership.release().await;
    /// # Ok(()) }
    /// ```
    pub async fn try_lead(&self, stream: impl AsRef<str>) -> Result<Leadership, LockError> {
        let mut elector = self.clone().wait_at_most(Duration::ZERO, Duration::MAX);
        elector.tries_once = true;
        elector.lead(stream).await
    }

    /// Declares that the runner stops its work this long before the grant ends. Renewals move earlier, so that the work survives
    /// the same outages.
    pub(crate) fn grace_period(mut self, grace_period: Duration) -> Self {
        self.grace_period = grace_period;
        self
    }

    /// Like [`on_event`](Self::on_event), but no event is dropped or late. `listener` must not block.
    pub(crate) fn on_event_immediately(
        mut self,
        listener: impl Fn(ElectionEvent) + Send + Sync + 'static,
    ) -> Self {
        self.listener = Listener::immediate(listener);
        self
    }

    /// Joins `placement`, so that a leadership is asked to stop when its stream is transferred or paused. Use this only for a
    /// runner that then stops its work.
    pub(crate) fn with_placement(mut self) -> Self {
        let id = InstanceId::unique(&self.name).ok();
        self.replica = match (self.locks.notes(), id) {
            (Some(notes), Some(id)) => Some(Arc::new(Replica::new(notes, &id, &self.name))),
            _ => None,
        };
        // Do not share the wait queues with other clones: the replica that placement has chosen must not queue behind another
        // replica.
        self.queues = Arc::default();
        self
    }

    /// Turns spreading on. Call [`with_placement`](Self::with_placement) first. With `shares_load`, all processes that set it and
    /// have the same name count as one replica.
    pub(crate) fn spread(&self, shares_load: bool) {
        match &self.replica {
            Some(replica) => replica.spread(self.ttl, shares_load),
            None => emit(|| {
                tracing::warn!(target: ELECTION, "cannot spread streams, because this lock service does not pass on LockService::notes. Leader election goes on without that");
            }),
        }
    }

    /// Marks the work as a job or a plain lock. Spreading neither moves nor counts such work, and a transfer or a pause lets it
    /// finish.
    pub(crate) fn for_finite_work(mut self) -> Self {
        self.is_finite = true;
        self
    }

    /// Gives other replicas a head start: for a service whenever its lock becomes free, and for finite work before its first request.
    /// This suits a process that will soon exit. The head start counts towards the limits of an earlier `wait_at_most`.
    pub(crate) fn last_in_line(mut self) -> Self {
        self.is_last_in_line = true;
        self.store_timeout = self.store_timeout.saturating_sub(YIELD.saturating_sub(self.wait));
        self
    }

    /// Shortens the retries of releases that get 401 or 403, so that a deleted Role does not hold up the exit.
    pub(crate) fn begin_shutdown(&self) {
        self.releases.begin_shutdown();
    }

    /// Begins a shutdown, and tells the other replicas that this one takes no more streams. It waits for at most `limit` or a second.
    pub(crate) async fn leave(&self, limit: Duration) {
        self.begin_shutdown();
        if let Some(replica) = &self.replica {
            replica.leave(limit).await;
        }
    }

    /// Sends no work reports to the store. Use this if the outcome cannot be known, as for a client of `serve` that does not
    /// report one.
    pub(crate) fn without_reports(mut self) -> Self {
        self.reports = false;
        self
    }

    /// Makes `lead` fail with [`LockError::Held`] if another instance still leads after `wait`.
    ///
    /// Failed requests are retried for at least `store_timeout`, however short `wait` is. A minimum hold can extend that time.
    /// Then `lead` fails with the [`LastError`].
    pub(crate) fn wait_at_most(mut self, wait: Duration, store_timeout: Duration) -> Self {
        self.wait = wait;
        self.store_timeout = store_timeout;
        self
    }

    /// Records failed acquisitions in `last_error`, so that the caller can show it during a wait, or keep it across calls of `lead`.
    pub(crate) fn with_last_error(mut self, last_error: &Arc<LastError>) -> Self {
        self.last_error = Some(Arc::clone(last_error));
        self
    }

    /// Returns a receiver if the lock has expired before its minimum hold was saved. It gets a value if the background retry
    /// saves the hold. Call this after the release.
    pub(crate) fn take_missed_hold(&self) -> Option<oneshot::Receiver<()>> {
        lock(&self.missed_hold).take()
    }

    /// Like [`lead`](Self::lead), but returns `None` once `stop` has completed. An acquisition may succeed just as this call
    /// gives up, so it waits briefly for the release of such a lock before it returns.
    pub(crate) async fn lead_unless(
        &self,
        stream: &StreamName,
        stop: impl Future<Output = ()>,
    ) -> Option<Result<Leadership, LockError>> {
        let (released, elected) = match self.instance(stream.as_str()) {
            Ok(instance) => (instance.released.clone(), instance.start()),
            Err(error) => return Some(Err(error)),
        };
        // An unanswered acquisition has probably failed, so do not wait a whole TTL for its release, which continues in the
        // background.
        let (answer, limit) = tokio::select! {
            biased;
            answer = outcome(elected) => match answer {
                Err(error) if !error.is_definite() => (Some(Err(error)), CLEANUP_TIMEOUT),
                answer => return Some(answer),
            },
            () = stop => (None, CLEANUP_TIMEOUT.max(self.ttl.as_duration() / 8)),
        };
        let _ = timeout(limit, released.cancelled()).await;
        answer
    }

    fn instance(&self, stream: &str) -> Result<Instance, LockError> {
        Ok(Instance {
            elector: self.clone(),
            id: InstanceId::unique(&self.name)?,
            stream: StreamName::new(stream)?,
            released: CancellationToken::new(),
        })
    }
}

/// Rejects a watchdog timeout below [`WATCHDOG_MIN`].
pub(crate) fn check_watchdog(time: Duration) -> Result<Duration, InvalidInput> {
    if time < WATCHDOG_MIN {
        return Err(InvalidInput(format!(
            "a watchdog of {time:?} would stop healthy work. Use at least {WATCHDOG_MIN:?}, or leave it out to have no watchdog"
        )));
    }
    Ok(time)
}

/// Waits for the instance's [`Answer`], and acknowledges the leadership.
async fn outcome(elected: oneshot::Receiver<Answer>) -> Result<Leadership, LockError> {
    let panicked = |_| Err(LockError::Unknown("the lock service panicked".to_owned()));
    let (leadership, accept) = elected.await.unwrap_or_else(panicked)?;
    let _ = accept.send(());
    Ok(leadership)
}

fn default_name() -> String {
    let pod = std::env::var("POD_NAME").ok();
    #[cfg(unix)]
    let host = rustix::system::uname().nodename().to_string_lossy().into_owned();
    #[cfg(not(unix))]
    let host = std::env::var("COMPUTERNAME").unwrap_or_default();
    let usable = |name: &String| InstanceId::unique(name).is_ok();
    pod.into_iter()
        .chain([host])
        .find(usable)
        .unwrap_or_else(|| "instance".to_owned())
}

impl std::fmt::Debug for LeaderElector {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("LeaderElector")
            .field("name", &self.name)
            .field("ttl", &self.ttl)
            .finish_non_exhaustive()
    }
}
