//! [`Leadership`]: tells a leader whether it still leads.

mod release;
mod reporting;

use std::{
    future::{Future, pending, poll_fn},
    pin::pin,
    sync::{Arc, Mutex, Weak},
    task::Poll,
    time::Duration,
};

use tokio::{sync::watch, time::Instant};
use tokio_util::sync::CancellationToken;

use super::{
    stop::Stop,
    validity::{LeadershipLost, LeadershipState},
    work::Work,
};
use crate::{
    lock::{Clock, FencingToken, Grant, LockService, Moment, NoopLockService, StreamName},
    support::mutex::lock,
};

tokio::task_local! {
    /// The leaderships whose [`Leadership::run`] is polling the current code. There are several if calls are nested.
    static RUNNING: Box<[Leadership]>;
}

/// Says that this process leads a stream, until it [loses](Self::lost) its leadership. [`LeaderElector::lead`](super::LeaderElector::lead)
/// returns it.
///
/// The lock is renewed in the background. When you drop the last clone, the lock is released, and another process can lead.
///
/// * **Async work**: pass it to [`run`](Self::run), which drops it if leadership is lost.
/// * **Tasks that you spawn** are not dropped with it. Give them a [`stop_token`](Self::stop_token), and await them.
/// * **Threads and child processes** cannot be dropped. Give each of them a clone that checks
///   [`is_stop_requested`](Self::is_stop_requested) or waits for [`stop_requested`](Self::stop_requested), and drop the clone when the work
///   has ended. [This guide](https://github.com/leasewarden/leasewarden/blob/main/docs/rust.md#threads-and-child-processes) has more.
///
/// A clone that is never dropped keeps the lock, and a release that waits for it logs a warning. After a loss or a stall, the lock expires
/// although clones exist: another replica can start about a tenth of the TTL after a loss, or sooner if a clock drifts.
///
/// Time can pass between a check and a write. So send the [`token`](Self::token) with every write, if your store can check it.
///
/// ```
/// # use std::{thread, time::Duration};
/// # use leasewarden::{LeaderElector, lock::InMemoryLockService};
/// # #[tokio::main]
/// # async fn main() -> Result<(), Box<dyn std::error::Error>> {
/// # let elector = LeaderElector::new(InMemoryLockService::new()).ttl(leasewarden::Ttl::from_secs(3600)?);
/// let leadership = elector.lead("orders").await?;
/// leadership.run(async { /* your async work */ }).await?;
///
/// let clone = leadership.clone();
/// thread::spawn(move || {
///     while !clone.is_stop_requested() {
///         thread::sleep(Duration::from_millis(10)); // one piece of your blocking work
///     }
/// });
/// leadership.release().await; // asks the thread to stop, and waits until it has dropped its clone
/// # Ok(()) }
/// ```
#[derive(Clone)]
#[must_use = "the lock is released when the last clone of this is dropped"]
pub struct Leadership(Arc<Shared>);

/// Refers to a [`Leadership`] without keeping its lock.
pub(super) struct WeakLeadership(Weak<Shared>);

impl WeakLeadership {
    pub(super) fn upgrade(&self) -> Option<Leadership> {
        self.0.upgrade().map(Leadership)
    }

    pub(super) fn clones_exist(&self) -> bool {
        self.0.strong_count() > 0
    }
}

struct Shared {
    stream: StreamName,
    instance: String,
    locks: Arc<dyn LockService>,
    /// Dropped with the last clone, which tells the instance to release the lock.
    state: watch::Receiver<LeadershipState>,
    stop: Arc<Stop>,
    work: Arc<Work>,
    /// Cancelled when the lock was released.
    released: CancellationToken,
    /// When the call that has led began, or the coordinator's loop of such calls.
    competing_since: Mutex<Instant>,
}

impl Leadership {
    pub(super) fn new(
        stream: StreamName,
        instance: String,
        grant: Grant,
        locks: Arc<dyn LockService>,
        released: CancellationToken,
    ) -> (Self, watch::Sender<LeadershipState>) {
        let (sender, state) = watch::channel(LeadershipState::new(grant));
        let work = Arc::new(Work::new(locks.clock().now()));
        let shared = Shared {
            stream,
            instance,
            locks,
            state,
            stop: Arc::default(),
            work,
            released,
            competing_since: Mutex::new(Instant::now()),
        };
        (Self(Arc::new(shared)), sender)
    }

    pub(super) fn set_competing_since(&self, since: Instant) {
        *lock(&self.0.competing_since) = since;
    }

    /// For how long this replica has been a standby or a leader of the stream.
    #[cfg(feature = "mongodb")]
    pub(crate) fn competing_for(&self) -> Duration {
        lock(&self.0.competing_since).elapsed()
    }

    /// For a stream that runs on all instances. It is always valid, and has no lock.
    pub(super) fn of_all_instances(stream: StreamName) -> Self {
        let instance = String::new();
        let grant = Grant {
            sent: Moment::ORIGIN,
            valid_until: Moment::NEVER,
            token: None,
        };
        let released = CancellationToken::new();
        released.cancel(); // there is no lock to release
        Self::new(stream, instance, grant, Arc::new(NoopLockService), released).0
    }

    /// Whether this process leads now. This only reads the clock, so it is cheap, and sends no request. Once false, it stays false.
    pub fn is_valid(&self) -> bool {
        let now = self.now();
        self.0.state.borrow().is_valid(now)
    }

    /// How long this process still leads if no further renewal succeeds. Zero if it does not lead.
    pub fn remaining(&self) -> Duration {
        let now = self.now();
        let state = self.0.state.borrow();
        if state.is_valid(now) {
            state.grant.valid_until.since(now)
        } else {
            Duration::ZERO
        }
    }

    /// The fencing token. It is higher than that of every earlier leader of this stream. Send it with every write.
    ///
    /// `None` if the lock service has no tokens. All lock services of this crate have them, except
    /// [`NoopLockService`](crate::lock::NoopLockService).
    pub fn token(&self) -> Option<FencingToken> {
        self.0.state.borrow().grant.token
    }

    /// The stream that this process leads.
    pub fn stream(&self) -> &StreamName {
        &self.0.stream
    }

    /// The id under which this process holds the lock: the elector's name and a random part, as `kubectl get lease` shows it.
    pub fn instance(&self) -> &str {
        &self.0.instance
    }

    pub(super) fn now(&self) -> Moment {
        self.0.locks.clock().now()
    }

    pub(super) fn work(&self) -> &Arc<Work> {
        &self.0.work
    }

    /// Runs `work` while this process leads, and returns its result. If leadership is lost first, `work` is dropped. A request that it
    /// has already sent may still take effect. The [`token`](Self::token) protects against that.
    ///
    /// Some futures start their work when they are created, such as that of Tokio's `Command::status`. Create those inside an `async` block,
    /// so that they do not start after a loss.
    ///
    /// # Errors
    /// [`LeadershipLost`] if leadership was lost before `work` was done.
    ///
    /// # Cancellation
    /// If you drop the future, `work` is dropped too. This process still leads.
    pub async fn run<T>(&self, work: impl Future<Output = T>) -> Result<T, LeadershipLost> {
        let work = pin!(work);
        let mut work = pin!(RUNNING.scope(self.with_outer_runs(), work));
        let mut lost = pin!(self.lost());
        poll_fn(|context| {
            // Timers can be late, for example after SIGCONT. So check the clock before each step of the work.
            if !self.is_valid() {
                return Poll::Ready(Err(self.0.state.borrow().why_lost(&self.0.stream)));
            }
            if let Poll::Ready(lost) = lost.as_mut().poll(context) {
                return Poll::Ready(Err(lost));
            }
            work.as_mut().poll(context).map(Ok)
        })
        .await
    }

    fn with_outer_runs(&self) -> Box<[Self]> {
        let outer = RUNNING.try_with(Clone::clone).unwrap_or_default();
        outer.into_iter().chain([self.clone()]).collect()
    }

    /// Like [`run`](Self::run), for a task that you spawn. For a kube-rs `Controller`, use [`Election::gate`](super::Election::gate).
    ///
    /// The future owns a clone of this leadership, and has the output of `work`. If leadership is lost, it drops both and **never
    /// completes**. So wait for it only inside `run`, or inside the work of a coordinator.
    pub fn guard<F: Future>(&self, work: F) -> impl Future<Output = F::Output> + use<F> {
        let leadership = self.clone();
        async move {
            if let Ok(output) = leadership.run(work).await {
                return output;
            }
            drop(leadership);
            pending().await
        }
    }

    /// Completes when this process no longer leads. Cancellation safe.
    pub async fn lost(&self) -> LeadershipLost {
        let mut state = self.0.state.clone();
        loop {
            // Read the state only once per round. So if it changes after the check, `changed` returns at once.
            let valid_until = {
                let seen = state.borrow_and_update();
                if !seen.is_valid(self.now()) {
                    return seen.why_lost(&self.0.stream);
                }
                seen.grant.valid_until
            };
            tokio::select! {
                // If the sender is gone, nobody renews, and the leadership lasts until `valid_until`.
                Ok(()) = state.changed() => {}
                () = sync_sleep(self.0.locks.clock(), valid_until) => {}
            }
        }
    }

    /// Completes when the work should end: another clone was [released](Self::release), a
    /// [coordinator](super::LeaderElectionCoordinator) stops or moves the stream, or leadership is lost. Then finish the current piece of work, and
    /// drop this leadership. Cancellation safe.
    ///
    /// **Inside [`run`](Self::run) or the work of a coordinator, the code after this does not run on a loss**, because lost work is dropped.
    /// So do not clear a flag or cancel a token there. Use [`Election::is_leader`](super::Election::is_leader) or
    /// [`stop_token`](Self::stop_token).
    pub async fn stop_requested(&self) {
        tokio::select! {
            () = self.0.stop.requested() => {}
            _ = self.lost() => {}
        }
    }

    /// Whether the work should end. This is [`stop_requested`](Self::stop_requested) for threads, which must check it regularly.
    pub fn is_stop_requested(&self) -> bool {
        self.0.stop.reason().is_some() || !self.is_valid()
    }

    /// A token for tasks that you spawn. It is cancelled when [a stop is requested](Self::stop_requested), when leadership is lost, and when
    /// the last clone of this leadership is dropped. If you cancel the token, that affects only this token.
    ///
    /// **The token only signals, and does not keep the lock.** So await the tasks before your work returns, or give each a leadership clone.
    /// [This guide](https://github.com/leasewarden/leasewarden/blob/main/docs/rust.md#tasks-with-a-cancellation-token) shows how.
    pub fn stop_token(&self) -> CancellationToken {
        self.0.stop.signal.child_token()
    }

    /// Delays the release until a safety margin after now. `Election::is_leader` needs this, because its caller acts as the
    /// leader without holding a clone.
    pub(super) fn delay_release(&self) {
        let mut facts = self.0.work.facts();
        facts.last_leader_check = facts.last_leader_check.max(Some(self.now()));
    }

    /// Whether the caller is inside [`run`](Self::run) of this leadership.
    pub(super) fn runs_caller(&self) -> bool {
        let is_this = |running: &Self| Arc::ptr_eq(&running.0, &self.0);
        RUNNING
            .try_with(|running| running.iter().any(is_this))
            .unwrap_or(false)
    }

    pub(super) fn downgrade(&self) -> WeakLeadership {
        WeakLeadership(Arc::downgrade(&self.0))
    }

    /// Waits until a renewal has moved the end of this leadership, and returns the new end. `seen` is the end that the caller knows. If
    /// it is `None`, this returns at once. Cancellation safe.
    pub(crate) async fn renewed(&self, seen: Option<Moment>) -> Moment {
        let mut state = self.0.state.clone();
        let renewed = state
            .wait_for(|state| Some(state.grant.valid_until) != seen)
            .await;
        match renewed.map(|state| state.grant.valid_until) {
            Ok(valid_until) => valid_until,
            // The instance has ended, so no further renewal will come.
            Err(_) => pending().await,
        }
    }

    /// The requests to end the work. A clone of the [`Stop`] does not keep the lock held. For a loss, see [`lost`](Self::lost).
    pub(crate) fn stop(&self) -> &Arc<Stop> {
        &self.0.stop
    }
}

/// Wraps the sleep of a [`Clock`] to make it `Sync`. Users pass our futures to APIs that require that, such as kube's
/// `graceful_shutdown_on`.
fn sync_sleep(clock: &dyn Clock, until: Moment) -> impl Future<Output = ()> + Sync {
    let sleep = Mutex::new(clock.sleep_until(until));
    poll_fn(move |context| lock(&sleep).as_mut().poll(context))
}

impl std::fmt::Debug for Leadership {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Leadership")
            .field("stream", &self.0.stream)
            .field("instance", &self.0.instance)
            .field("token", &self.token())
            .field("remaining", &self.remaining())
            .finish_non_exhaustive()
    }
}

#[cfg(test)]
mod tests;
