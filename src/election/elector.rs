//! [`LeaderElector`]: starts an [`Instance`] for each [`Call`], with its [`Settings`] and its [`Shared`] state.

use std::{
    sync::{Arc, atomic::AtomicU64},
    time::Duration,
};

use tokio::{sync::oneshot, time::timeout};
use tokio_util::sync::CancellationToken;

use super::{
    call::{Call, WorkKind},
    events::ElectionEvent,
    instance::{Answer, Instance},
    leadership::Leadership,
    settings::Settings,
    shared::Shared,
};
use crate::{
    lock::{InstanceId, InvalidInput, LockError, LockService, StreamName, Ttl, backend_of},
    placement::Replica,
    support::{
        log::{emit, log},
        telemetry::ELECTION,
    },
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
pub struct LeaderElector {
    pub(crate) settings: Settings,
    pub(crate) shared: Shared,
}

impl LeaderElector {
    /// Creates an elector that uses these locks, with the defaults of the methods below.
    pub fn new(locks: impl LockService + 'static) -> Self {
        Self {
            settings: Settings::new(Arc::new(locks)),
            shared: Shared::default(),
        }
    }

    /// Sets the name of this process. `kubectl get lease` shows it, followed by a random part. Default: the name of the Pod, from the
    /// variable `POD_NAME`, or else the host name.
    ///
    /// # Errors
    /// [`InvalidInput`] if the name is empty or too long, or has a control character.
    pub fn name(mut self, name: &str) -> Result<Self, InvalidInput> {
        InstanceId::unique(name)?;
        name.clone_into(&mut self.settings.name);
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
        self.settings.ttl = ttl;
        self
    }

    /// Keeps each lock held for at least this long after it was acquired, even if the leadership is released earlier and the process
    /// has exited. Use it for jobs that another instance must not run again soon afterwards. Default: zero.
    ///
    /// If the process crashes, the lock expires after its TTL. Electors with a minimum hold still stay away until this one is over.
    /// With your own lock service, that needs [`LockService::notes`].
    #[must_use]
    pub fn min_hold(mut self, min_hold: Duration) -> Self {
        self.settings.min_hold = min_hold;
        self
    }

    /// Sets whether a crash may free the lock before its TTL ends. It has no effect together with [`min_hold`](Self::min_hold).
    ///
    /// | setting | if the process is killed |
    /// |---|---|
    /// | not called | In a Pod, the restarted container releases the lock, on any store. Elsewhere, the lock expires. |
    /// | `true` | In addition, [the operator] releases a Lease as soon as the container has ended, and a standby frees a lock in a file. |
    /// | `false` | The lock expires. Choose this if your work goes on for a while outside its container. |
    ///
    /// Pass `true` only if your work ends with this process.
    ///
    /// [the operator]: https://github.com/leasewarden/leasewarden/blob/main/docs/crash-takeover.md
    #[must_use]
    pub fn crash_takeover(mut self, enabled: bool) -> Self {
        self.settings.crash_takeover = Some(enabled);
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
        self.settings.watchdog = Some(check_watchdog(time)?);
        Ok(self)
    }

    /// Sets how long the work of an [`Election`](super::Election) or a coordinator may take to finish after it was asked to stop. The lock
    /// is renewed in the meantime. The limit of a [shutdown](super::LeaderElectionCoordinator::shutdown) caps it. Default: the TTL.
    #[must_use]
    pub fn drain_timeout(mut self, timeout: Duration) -> Self {
        self.settings.drain_timeout = Some(timeout);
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
    pub fn on_event(self, listener: impl Fn(&ElectionEvent) + Send + Sync + 'static) -> Self {
        let listener = Arc::new(listener);
        self.on_event_immediately(move |event| {
            let listener = Arc::clone(&listener);
            emit(move || listener(&event));
        })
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
    /// So [`tokio::time::timeout`] can limit the wait. Tokio's error does not name the stream or the limit, so add them yourself.
    pub async fn lead(&self, stream: impl AsRef<str>) -> Result<Leadership, LockError> {
        self.lead_with(stream.as_ref(), Call::default()).await
    }

    /// Leads `stream`, or returns an error if another instance leads it.
    ///
    /// Pass your job to [`Leadership::run_and_release`]. If you only drop the leadership, the job does not count as finished.
    ///
    /// If the lock service does not answer, this waits until it does. With a [minimum hold](Self::min_hold), it gives up after half of that
    /// time, but at least 2 s, because a later grant could repeat the run of another replica.
    ///
    /// # Errors
    /// [`LockError::Held`] if another instance leads, [`LockError::Unknown`] if it gives up, or [`LockError::ActionRequired`] as for
    /// [`lead`](Self::lead).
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
        let call = Call {
            kind: WorkKind::Job,
            wait: Duration::ZERO,
            ..Call::default()
        };
        self.lead_with(stream.as_ref(), call).await
    }

    pub(crate) async fn lead_with(&self, stream: &str, call: Call) -> Result<Leadership, LockError> {
        outcome(self.instance(stream, call)?.start()).await
    }

    /// Declares that the runner stops its work this long before the grant ends. Renewals move earlier, so that the work survives
    /// the same outages.
    pub(crate) fn grace_period(mut self, grace_period: Duration) -> Self {
        self.settings.grace_period = grace_period;
        self
    }

    /// Like [`on_event`](Self::on_event), but no event is dropped or late. `listener` must not block, because it runs on the thread
    /// that renews all locks.
    pub(crate) fn on_event_immediately(
        mut self,
        listener: impl Fn(ElectionEvent) + Send + Sync + 'static,
    ) -> Self {
        self.settings.listener = Some(Arc::new(listener));
        self
    }

    /// Joins `placement`, so that a leadership is asked to stop when its stream is transferred or paused. Use this only for a
    /// runner that then stops its work.
    pub(crate) fn with_placement(mut self) -> Self {
        let id = InstanceId::unique(&self.settings.name).ok();
        self.shared.replica = match (backend_of(&*self.settings.locks), id) {
            (Some(store), Some(id)) => Some(Arc::new(Replica::new(store, &id, &self.settings.name))),
            _ => None,
        };
        // Do not share the wait queues with other clones: the replica that placement has chosen must not queue behind another
        // replica.
        self.shared.queues = Arc::default();
        self
    }

    /// Turns spreading on. Call [`with_placement`](Self::with_placement) first. With `shares_load`, all processes that set it and
    /// have the same name count as one replica.
    pub(crate) fn spread(&self, shares_load: bool) {
        match &self.shared.replica {
            Some(replica) => replica.spread(self.settings.ttl, shares_load),
            None => log!(
                warn, target: ELECTION,
                "cannot spread streams, because this lock service does not pass on LockService::notes. Leader election goes on without that"
            ),
        }
    }

    /// Begins a shutdown, and tells the other replicas that this one takes no more streams. It waits for at most `limit` or a second.
    pub(crate) async fn leave(&self, limit: Duration) {
        self.shared.releases.begin_shutdown();
        if let Some(replica) = &self.shared.replica {
            replica.leave(limit).await;
        }
    }

    /// Like [`lead`](Self::lead), but returns `None` once `stop` has completed. An acquisition may succeed just as this call
    /// gives up, so it waits briefly for the release of such a lock before it returns.
    pub(crate) async fn lead_unless(
        &self,
        stream: &StreamName,
        call: Call,
        stop: impl Future<Output = ()>,
    ) -> Option<Result<Leadership, LockError>> {
        let (released, elected) = match self.instance(stream.as_str(), call) {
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
            () = stop => (None, CLEANUP_TIMEOUT.max(self.settings.ttl.as_duration() / 8)),
        };
        let _ = timeout(limit, released.cancelled()).await;
        answer
    }

    fn instance(&self, stream: &str, call: Call) -> Result<Instance, LockError> {
        Ok(Instance {
            settings: self.settings.clone(),
            shared: self.shared.clone(),
            call,
            id: InstanceId::unique(&self.settings.name)?,
            stream: StreamName::new(stream)?,
            released: CancellationToken::new(),
            hold_until: AtomicU64::new(0),
        })
    }
}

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

impl std::fmt::Debug for LeaderElector {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("LeaderElector")
            .field("name", &self.settings.name)
            .field("ttl", &self.settings.ttl)
            .finish_non_exhaustive()
    }
}
