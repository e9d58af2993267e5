//! [`Election`]: the coordinator's loop for one stream, for a program that runs on every replica and asks whether it leads.

mod controller;
mod leader;
mod outage;

use std::{
    fmt, io,
    mem::DropGuard,
    net::SocketAddr,
    sync::{Arc, OnceLock},
    time::Duration,
};

use futures_util::{FutureExt, Stream, StreamExt, stream::unfold};
use tokio::{
    sync::{Notify, watch},
    time::timeout,
};
use tokio_util::{
    sync::CancellationToken,
    task::{TaskTracker, task_tracker::TaskTrackerToken},
};

pub use self::{controller::ControllerError, leader::Leader};
use self::{leader::LeaderGuard, outage::OutageTracker};
use super::{
    coordinator::{CoordinatorError, DeploymentMode, LeaderElectionCoordinator, Unfinished},
    elector::LeaderElector,
    leadership::Leadership,
    settings::Settings,
};
use crate::lock::StreamName;

/// Competes for one stream for as long as your program runs, and tells you whether this process leads. Cheap to clone.
///
/// Use it if your program runs on every replica, and only some of its work needs the leader: a [controller](Self::run_until_shutdown), or a
/// program with a [leader flag](Self::if_leader). [The guide](https://github.com/leasewarden/leasewarden/blob/main/docs/rust.md#choose-an-api) shows both.
///
/// After a loss, a pause or a transfer, it competes again. It ends when you [`resign`](Self::resign), or drop its last clone.
///
/// ```
/// # use std::time::Duration;
/// # use leasewarden::{LeaderElector, lock::InMemoryLockService};
/// # async fn clean_up() {}
/// # #[tokio::main(flavor = "current_thread", start_paused = true)]
/// # async fn main() -> Result<(), Box<dyn std::error::Error>> {
/// # let locks = InMemoryLockService::new();
/// let election = LeaderElector::new(locks).campaign("cleanup")?;
/// if election.if_leader(clean_up).await.is_none() {
///     println!("this process does not lead");
/// }
/// election.resign(Duration::from_secs(25)).await?; // before your program exits
/// # Ok(()) }
/// ```
#[derive(Clone)]
#[must_use = "this process no longer competes when the last clone of this is dropped"]
pub struct Election(Arc<Campaign>);

struct Campaign {
    stream: StreamName,
    settings: Settings,
    outage_tracker: Arc<OutageTracker>,
    /// The `limit` that was passed to the first call of `resign`.
    resign_limit: OnceLock<Duration>,
    /// With a watchdog, the controller's task notifies this regularly, to show that it is not blocked.
    heartbeat: Notify,
    coordinator: LeaderElectionCoordinator,
    state: watch::Sender<Standing>,
    leader: watch::Receiver<Leader>,
}

/// Whether this process leads, and whether it still wants to.
#[derive(Default)]
struct Standing {
    term: Option<Term>,
    has_resigned: bool,
}

/// One leadership, from its start until its futures have ended or must be dropped.
#[derive(Clone)]
struct Term {
    leadership: Leadership,
    /// The futures that run in this term. A drain waits for them.
    running: TaskTracker,
    /// The subset of `running` that was started through [`Election::gate`].
    reconciles: TaskTracker,
    /// Cancelled when the term ends, which drops its futures.
    over: CancellationToken,
}

impl Term {
    async fn run<F: Future>(&self, work: F) -> Option<F::Output> {
        tokio::select! {
            biased;
            () = self.over.cancelled() => None,
            done = self.leadership.run(work) => done.ok(),
        }
    }

    /// Feeds the watchdog if no reconcile is running: an idle controller has not stalled.
    fn progress_if_idle(&self) {
        if self.reconciles.is_empty() {
            self.leadership.progress();
        }
    }
}

impl Standing {
    /// Begins a piece of work, if that is allowed. A drain waits until the token is dropped.
    fn enter(&self) -> Option<(Term, TaskTrackerToken)> {
        // Take the token before checking the term, so that a drain which begins right after the check waits for this work.
        let running = self.term.as_ref()?.running.token();
        Some((self.open_term()?.clone(), running))
    }

    /// The term, if new work may begin.
    fn open_term(&self) -> Option<&Term> {
        let is_open = |term: &&Term| !self.has_resigned && !term.leadership.is_stop_requested();
        self.term.as_ref().filter(is_open)
    }

    /// The current term, if the calling code runs as part of its work.
    fn term_of_caller(&self) -> Option<&Term> {
        self.term.as_ref().filter(|term| term.leadership.runs_caller())
    }
}

impl LeaderElector {
    /// Competes for `stream` in the background, and returns at once. The [`Election`] tells you whether this process leads.
    ///
    /// It runs on the thread that renews the locks, so it goes on if your runtime is blocked or ends.
    ///
    /// # Errors
    /// [`CoordinatorError::Invalid`] if the name cannot be used.
    pub fn campaign(&self, stream: impl AsRef<str>) -> Result<Election, CoordinatorError> {
        let stream = StreamName::new(stream)?;
        let runtime = self.settings.locks.clock().runtime();
        let (leader_sender, leader) = leader::channel(&runtime);
        let mut elector = self.clone();
        let outage_tracker = Arc::<OutageTracker>::default();
        elector.shared.observers = vec![Arc::new(leader_sender.clone()), outage_tracker.clone()];
        let coordinator = LeaderElectionCoordinator::new(elector);
        let state = watch::Sender::<Standing>::default();
        let publish = state.clone();
        coordinator.register(&stream, DeploymentMode::SingleLeader, move |leadership| {
            lead(leadership, publish.clone(), leader_sender.clone())
        })?;
        runtime.spawn(mark_role_known(
            state.subscribe(),
            outage_tracker.role_known.clone(),
            self.settings.ttl.as_duration(),
        ));
        // Start the loop on the store's runtime. The caller's runtime may never be polled again: the process would then hold the
        // lock without leading, while both probes pass.
        let _entered = runtime.enter();
        coordinator.start_all()?;
        Ok(Election(Arc::new(Campaign {
            settings: self.settings.clone(),
            outage_tracker,
            resign_limit: OnceLock::new(),
            heartbeat: Notify::new(),
            coordinator,
            state,
            leader,
            stream,
        })))
    }
}

/// Unblocks `if_leader` when the first term begins, when the election ends, or after `limit` at the latest.
async fn mark_role_known(
    mut state: watch::Receiver<Standing>,
    role_known: CancellationToken,
    limit: Duration,
) {
    let _ = timeout(limit, state.changed()).await;
    role_known.cancel();
}

/// The work that an election registers with its coordinator: publishes the term, waits for a stop request, and drains the term's
/// futures. The coordinator drops this future if leadership is lost, and after the drain timeout.
async fn lead(leadership: Leadership, state: watch::Sender<Standing>, leader: watch::Sender<Leader>) {
    let term = Term {
        leadership,
        running: TaskTracker::new(),
        reconciles: TaskTracker::new(),
        over: CancellationToken::new(),
    };
    state.send_modify(|state| state.term = Some(term.clone()));
    // End the term also if this future is dropped, so that no clone of the `Election` delays the release.
    let _published = DropGuard::new(state, |state| {
        state.send_modify(|state| {
            state.term = None;
            term.over.cancel();
        });
    });
    let shown = LeaderGuard(&leader);
    shown.set(Leader::ThisProcess);
    term.leadership.stop_requested().await;
    drop(shown);
    term.running.close();
    term.running.wait().await;
}

impl Election {
    /// Calls `work` if this process [leads](Self::is_leader), and returns the result of its future. A standby returns `None`.
    ///
    /// Right after [`campaign`](LeaderElector::campaign), this waits for the store's first answer or failure, for at most the TTL. After
    /// that, it never waits.
    ///
    /// If leadership is lost, this drops the work before its next step, and returns `None`. A request that it has already sent may still take
    /// effect. Before a transfer, a pause or [`resign`](Self::resign), the work may finish within the
    /// [drain timeout](LeaderElector::drain_timeout), and the lock is kept meanwhile.
    ///
    /// The future does not borrow the election, so you can spawn it.
    ///
    /// # Cancellation
    /// If you drop the future, `work` is dropped too. This process still leads.
    pub fn if_leader<W, F>(&self, work: W) -> impl Future<Output = Option<F::Output>> + use<W, F>
    where
        W: FnOnce() -> F,
        F: Future,
    {
        let role_known = self.0.outage_tracker.role_known.clone();
        let state = self.0.state.subscribe();
        async move {
            role_known.cancelled().await;
            let (term, _running) = state.borrow().enter()?;
            term.run(async move { work().await }).await
        }
    }

    /// Whether this process leads now, and has not been asked to stop. This only reads the clock, so call it before each piece of work.
    ///
    /// After a true answer, no other replica starts for about a tenth of the TTL: 1.4 s by default. A release waits until then. Put longer
    /// work into [`if_leader`](Self::if_leader), which also hands over sooner.
    pub fn is_leader(&self) -> bool {
        // Keep the borrow until `delay_release` has returned, so that the term cannot end and release the lock in between.
        let state = self.0.state.borrow();
        let Some(term) = state.open_term() else {
            return false;
        };
        term.leadership.delay_release();
        true
    }

    /// The present leadership, for its [`token`](Leadership::token), [`progress`](Leadership::progress) and [`fail`](Leadership::fail).
    /// `None` if this process does not [lead](Self::is_leader). Work that is finishing inside [`if_leader`](Self::if_leader) or a [`gate`](Self::gate) still gets it.
    ///
    /// Do not store it: the lock is not released while it exists.
    pub fn leadership(&self) -> Option<Leadership> {
        let state = self.0.state.borrow();
        let term = state.open_term().or_else(|| state.term_of_caller())?;
        Some(term.leadership.clone())
    }

    /// Yields an item each time this process starts to lead, and at once if it already leads. Pass it to kube's `reconcile_all_on`.
    ///
    /// A slow reader gets no item for a leadership that is already over. The stream ends when the election does.
    pub fn elected(&self) -> impl Stream<Item = ()> + Send + Sync + Unpin + use<> {
        let mut state = self.0.state.subscribe();
        state.mark_changed();
        let items = unfold(state, |mut state| async move {
            state.changed().await.ok()?;
            let should_wake = |state: &Standing| state.has_resigned || state.open_term().is_some();
            let has_resigned = state.wait_for(should_wake).await.ok()?.has_resigned;
            (!has_resigned).then_some(((), state))
        });
        Box::pin(items.fuse())
    }

    /// Watches who leads, to show that or to route requests. It may lag by up to the TTL, so never decide by it whether to work.
    ///
    /// Calling this and reading the channel send no request. On Leases, the standby's watch keeps the value current. With other stores, a
    /// standby reads the lock once a second to update the value.
    ///
    /// The channel cannot change while you borrow its value, so clone that before you await anything.
    pub fn leader(&self) -> watch::Receiver<Leader> {
        self.0.leader.clone()
    }

    /// Ends the election for all clones: starts no new work, waits for the running work, and releases the lock. Call it
    /// before your program exits.
    ///
    /// Futures are dropped after the [drain timeout](LeaderElector::drain_timeout), or after nine tenths of `limit`. The release also
    /// waits for the last true answer of [`is_leader`](Self::is_leader), so `limit` must be longer than a tenth of the TTL if you use that.
    /// Inside the work, this only begins to resign, and returns at once.
    ///
    /// # Errors
    /// [`Unfinished`] if the lock was not released within `limit`. Exit anyway: it then expires. A release that
    /// [gives up earlier](LeaderElectionCoordinator::shutdown) only logs a warning.
    ///
    /// # Cancellation
    /// If you drop the future, the election still ends.
    pub async fn resign(&self, limit: Duration) -> Result<(), Unfinished> {
        self.0.resign_limit.get_or_init(|| limit);
        self.0.end();
        let shutdown = self.0.coordinator.shutdown(limit);
        if self.0.state.borrow().term_of_caller().is_some() {
            return shutdown.now_or_never().unwrap_or(Ok(()));
        }
        shutdown.await
    }

    /// Serves `/healthz` and `/readyz` at `address`, such as `":8081"`, until the last clone of this election is dropped. They answer with
    /// [`is_alive`](Self::is_alive) and [`is_ready`](Self::is_ready), [as for a coordinator](LeaderElectionCoordinator::serve_probes).
    ///
    /// # Errors
    /// The address is invalid or in use.
    pub fn serve_probes(&self, address: impl AsRef<str>) -> io::Result<SocketAddr> {
        self.0.coordinator.serve_probes(address)
    }

    /// For a liveness probe: false if only a restart helps, [as with a coordinator](LeaderElectionCoordinator::is_alive), or if a
    /// [controller](Self::run_until_shutdown) has failed.
    pub fn is_alive(&self) -> bool {
        self.0.coordinator.is_alive()
    }

    /// For a readiness probe: true until you [`resign`](Self::resign). A standby is ready too. Otherwise a rolling update would wait
    /// forever.
    ///
    /// On Kubernetes, the election first asks whether it has the permissions to lead, and this is false until the answer, for at most
    /// 15 s. After a denial, it is false until you grant what the log names. So a rolling update stops before it has replaced the Pods
    /// that can lead. A permission that you take away later is not noticed here.
    pub fn is_ready(&self) -> bool {
        self.0.coordinator.is_ready()
    }
}

impl Campaign {
    fn end(&self) {
        self.state.send_modify(|state| state.has_resigned = true);
    }
}

impl Drop for Campaign {
    fn drop(&mut self) {
        self.end();
        // The last clone of the leadership is dropped on another thread, and so perhaps only after the exit has begun.
        if let Some(term) = &self.state.borrow().term {
            term.leadership.delay_exit();
        }
    }
}

impl fmt::Debug for Election {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let leader = self.0.leader.borrow().clone();
        f.debug_struct("Election")
            .field("leader", &leader)
            .field("coordinator", &self.0.coordinator)
            .finish_non_exhaustive()
    }
}

#[cfg(test)]
mod tests;
