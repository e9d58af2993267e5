//! The work of one leadership: its progress, and how it ended. The work writes that through its
//! [`Leadership`](super::Leadership), and the instance reads it for the watchdog and for each [`WorkReport`].

use std::{
    sync::{
        Mutex,
        atomic::{AtomicU64, Ordering::Relaxed},
    },
    time::{Duration, SystemTime},
};

use jiff::Timestamp;
use tokio::sync::Notify;

use crate::{
    lock::{Message, Moment, Outcome, Skips, WorkReport},
    support::mutex::lock,
};

/// Work that has gone well for this long ends the failures before it. With less, work that fails after 20 s each time would look
/// healthy in between. With more, one lost node would look like a lasting fault.
pub(crate) const RECOVERY: Duration = Duration::from_secs(60);
/// A problem is reported once it has lasted this long. A retry or a new primary is no reason to show a stream as failing.
const PROBLEM_THRESHOLD: Duration = Duration::from_secs(10);

/// How the work of a leadership has ended. Its runner says that once, with [`Leadership::end`](super::Leadership::end).
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum Ending {
    /// It is done, as a job after a successful run.
    Finished,
    /// It was asked to stop.
    Stopped,
    Failed(Message),
    /// The watchdog has seen no progress.
    Stalled,
    /// It has ended without a sign of how it went, as a service may. It has no outcome, unless it was asked to stop or its lock is lost.
    Unknown,
}

impl Ending {
    pub(crate) fn failed(why: &str) -> Self {
        Self::Failed(Message::new(why))
    }

    pub(crate) fn lost() -> Self {
        Self::failed("lost the lock")
    }

    /// The outcome that a store keeps, and the reason for a failure.
    pub(crate) fn into_parts(self) -> (Option<Outcome>, Option<Message>) {
        match self {
            Self::Finished => (Some(Outcome::Finished), None),
            Self::Stopped => (Some(Outcome::Stopped), None),
            Self::Failed(why) => (Some(Outcome::Failed), Some(why)),
            Self::Stalled => (Some(Outcome::Stalled), None),
            Self::Unknown => (None, None),
        }
    }
}

#[derive(Debug)]
pub(super) struct Work {
    began: Moment,
    /// When it last showed progress, in nanoseconds since `began`. It is no part of `state`, because it may change with each event.
    progress: AtomicU64,
    state: Mutex<State>,
    /// Asks for a renewal now, because its report must not wait.
    pub(super) urgent: Notify,
}

#[derive(Debug, Default)]
struct State {
    has_ended: bool,
    outcome: Option<Outcome>,
    /// The first failure. The work may still run.
    failure: Option<Message>,
    /// The last panic or error that the program may survive, and its time.
    suspected: Option<(Moment, &'static str)>,
    /// Since when the work has had some problem, and the latest one.
    problem: Option<(Moment, &'static str)>,
    /// When the watchdog ended the leadership. Later progress does not bring that back.
    stalled: Option<Moment>,
    /// When the work was asked to stop for a move or a pause.
    moved: Option<Moment>,
    /// The lag when it was last known, and that time. It grows while the work does not get on.
    lag: Option<(Moment, Duration)>,
    skips: Option<Skips>,
    /// When `Election::is_leader` last returned true.
    last_leader_check: Option<Moment>,
    /// How long a clone may outlive the loss of the lock, before the instance ends without a release. `None` is without a limit.
    drain_timeout: Option<Duration>,
}

impl Work {
    pub(super) fn new(began: Moment) -> Self {
        Self {
            began,
            progress: AtomicU64::new(0),
            state: Mutex::default(),
            urgent: Notify::new(),
        }
    }

    pub(super) fn progress(&self, now: Moment) {
        let nanos = now.since(self.began).as_nanos().try_into();
        self.progress.fetch_max(nanos.unwrap_or(u64::MAX), Relaxed);
    }

    fn last_progress(&self) -> Moment {
        self.began + Duration::from_nanos(self.progress.load(Relaxed))
    }

    /// When the work has stalled, or will without further progress. Never, once it has ended in another way.
    pub(super) fn stalls_at(&self, watchdog: Duration) -> Moment {
        let state = lock(&self.state);
        match state.stalled {
            Some(stalled) => stalled,
            None if state.has_ended => Moment::NEVER,
            None => self.last_progress() + watchdog,
        }
    }

    pub(super) fn stall(&self, now: Moment, watchdog: Duration) {
        lock(&self.state).stalled = Some(now);
        self.fail(Message::new(&format!("stalled: no progress for {watchdog:?}")));
        self.end(Ending::Stalled);
    }

    pub(super) fn has_ended(&self) -> bool {
        lock(&self.state).has_ended
    }

    pub(super) fn fail(&self, why: Message) {
        let mut state = lock(&self.state);
        if state.outcome.is_none() {
            state.failure.get_or_insert(why);
        }
    }

    /// The first outcome counts, and a failure stays one.
    pub(super) fn end(&self, ending: Ending) {
        let mut state = lock(&self.state);
        if state.outcome.is_some() {
            return;
        }
        let (outcome, why) = ending.into_parts();
        state.has_ended = true;
        state.failure = state.failure.take().or(why);
        let has_failed = state.failure.is_some() && outcome != Some(Outcome::Stalled);
        state.outcome = if has_failed {
            Some(Outcome::Failed)
        } else {
            outcome
        };
    }

    pub(super) fn suspect(&self, now: Moment, why: &'static str) {
        lock(&self.state).suspected = Some((now, why));
    }

    /// The suspected cause, if the work ends now.
    pub(super) fn suspected(&self, now: Moment) -> Option<&'static str> {
        let (at, why) = lock(&self.state).suspected?;
        // A program may catch a panic or an error, and go on. Then it has shown progress since, or has led for a while longer.
        (at >= self.last_progress() && now.since(at) < RECOVERY).then_some(why)
    }

    pub(super) fn set_problem(&self, now: impl FnOnce() -> Moment, problem: Option<&'static str>) {
        let mut state = lock(&self.state);
        let since = state.problem.map(|(since, _)| since);
        state.problem = problem.map(|problem| (since.unwrap_or_else(now), problem));
    }

    pub(super) fn moved(&self, now: Moment) {
        lock(&self.state).moved.get_or_insert(now);
    }

    pub(super) fn set_lag(&self, now: Moment, lag: Duration) {
        lock(&self.state).lag = Some((now, lag));
    }

    pub(super) fn add_skips(&self, wall: SystemTime, count: u64) {
        let mut state = lock(&self.state);
        let skips = state.skips.get_or_insert_default();
        skips.count = skips.count.saturating_add(count);
        skips.last_at = Timestamp::try_from(wall).unwrap_or_default().as_second();
    }

    pub(super) fn delay_release(&self, now: Moment) {
        let mut state = lock(&self.state);
        state.last_leader_check = state.last_leader_check.max(Some(now));
    }

    pub(super) fn last_leader_check(&self) -> Option<Moment> {
        lock(&self.state).last_leader_check
    }

    pub(super) fn set_drain_timeout(&self, timeout: Duration) {
        lock(&self.state).drain_timeout = Some(timeout);
    }

    pub(super) fn drain_timeout(&self) -> Option<Duration> {
        lock(&self.state).drain_timeout
    }

    /// The last clone of the leadership is gone. `otherwise` counts unless an outcome is known.
    pub(super) fn close(&self, now: Moment, otherwise: Ending) {
        self.end(match self.suspected(now) {
            Some(why) if !matches!(otherwise, Ending::Failed(_)) => Ending::failed(why),
            _ => otherwise,
        });
    }

    /// Whether a move has waited for `timeout`, and the work neither ends nor shows progress. With a watchdog, work that has shown
    /// progress since is left to that.
    pub(super) fn blocks_move(&self, now: Moment, timeout: Duration, is_watched: bool) -> bool {
        let state = lock(&self.state);
        let progress = self.last_progress();
        let is_silent =
            |moved: Moment| now.since(moved.max(progress)) >= timeout && !(is_watched && progress > moved);
        !state.has_ended && state.moved.is_some_and(is_silent)
    }

    pub(super) fn report(&self, now: Moment, watchdog: Option<Duration>) -> WorkReport {
        // Work that hangs at each start must not look healthy while a long watchdog waits.
        let healthy_until = if watchdog.is_some() {
            self.last_progress()
        } else {
            now
        };
        let state = lock(&self.state);
        let lasting = state
            .problem
            .filter(|(since, _)| now.since(*since) >= PROBLEM_THRESHOLD);
        let problem = state
            .failure
            .clone()
            .or(lasting.map(|(_, problem)| Message::new(problem)));
        let is_healthy = state.outcome.is_none() && problem.is_none();
        WorkReport {
            outcome: state.outcome,
            problem,
            has_recovered: is_healthy && healthy_until.since(self.began) >= RECOVERY,
            watchdog,
            lag: state.lag.map(|(at, lag)| lag.saturating_add(now.since(at))),
            skips: state.skips,
            ..WorkReport::default()
        }
    }
}

#[cfg(test)]
mod tests;
