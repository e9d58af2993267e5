//! The work of one leadership: its progress, and how it ended. The work writes that through its
//! [`Leadership`](super::Leadership), and the instance reads it for the watchdog and for each [`WorkReport`].

use std::{
    sync::{
        Mutex, MutexGuard,
        atomic::{AtomicU64, Ordering::Relaxed},
    },
    time::Duration,
};

use tokio::sync::Notify;

use super::stop::{Stop, StopReason};
use crate::{
    lock::{Message, Moment, Outcome, Skips, WorkReport},
    support::mutex::lock,
};

/// Work that has been healthy for this long resets the stream's failure count. With a shorter time, work that fails after 20 s
/// each time would look healthy in between. With a longer one, a single lost node would look like a lasting fault.
pub(crate) const RECOVERY: Duration = Duration::from_secs(60);
/// A problem is reported once it has lasted this long, so that a retry or a database failover does not show the stream as
/// failing.
const PROBLEM_THRESHOLD: Duration = Duration::from_secs(10);

/// How the work of a leadership has ended. Its runner says that once, with [`Leadership::end`](super::Leadership::end).
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum Ending {
    /// The work has completed, as a job does after a successful run.
    Finished,
    /// The work was asked to stop.
    Stopped,
    /// The lock was acquired, but the work never began. It counts as stopped, and leaves no minimum hold.
    NotBegun,
    Failed(Message),
    /// The watchdog has seen no progress.
    Stalled,
    /// The work has ended without a result, as a service may. No outcome is stored, unless the work was asked to stop or has lost
    /// its lock.
    Unknown,
}

impl Ending {
    pub(crate) fn failed(why: &str) -> Self {
        Self::Failed(Message::new(why))
    }

    pub(crate) fn lost() -> Self {
        Self::failed("lost the lock")
    }

    /// The end of a job that has stopped on request. After a pause or a transfer, it may run again. After a shutdown, its hold applies
    /// and this run is lost, so that is a failure.
    pub(crate) fn of_interrupted_job(stop: &Stop) -> Self {
        if stop.has(StopReason::Shutdown) && !stop.has(StopReason::Moved) {
            Self::failed("interrupted by a shutdown")
        } else {
            Self::Stopped
        }
    }

    /// The outcome that a store keeps, and the reason for a failure.
    pub(crate) fn into_parts(self) -> (Option<Outcome>, Option<Message>) {
        match self {
            Self::Finished => (Some(Outcome::Finished), None),
            Self::Stopped | Self::NotBegun => (Some(Outcome::Stopped), None),
            Self::Failed(why) => (Some(Outcome::Failed), Some(why)),
            Self::Stalled => (Some(Outcome::Stalled), None),
            Self::Unknown => (None, None),
        }
    }
}

#[derive(Debug)]
pub(super) struct Work {
    began: Moment,
    /// The time of the last progress, in nanoseconds since `began`. It is outside the mutex, because work may update it for each
    /// event.
    progress: AtomicU64,
    facts: Mutex<Facts>,
    /// Triggers an immediate renewal, to send a report that must not wait.
    pub(super) urgent: Notify,
}

/// The reports of the work and its runner so far. Only [`Work`] decides the outcome.
#[derive(Debug, Default)]
pub(super) struct Facts {
    pub(super) has_ended: bool,
    pub(super) never_began: bool,
    /// Whether the future of `run_and_release` was dropped while the work ran.
    pub(super) was_cancelled: bool,
    outcome: Option<Outcome>,
    /// The first failure. The work may still run.
    failure: Option<Message>,
    /// The last panic or error that the program may survive, and its time.
    pub(super) suspected: Option<(Moment, &'static str)>,
    /// Since when the work has had problems without a break, and the latest problem.
    pub(super) problem: Option<(Moment, &'static str)>,
    /// When the watchdog ended the leadership. Later progress does not undo a stall.
    stalled: Option<Moment>,
    /// When the work was first asked to stop, for a move, a pause or a shutdown of `serve`.
    pub(super) asked_to_stop: Option<Moment>,
    /// When the work last reported its lag, and the value. Each report to the store adds the time since then.
    pub(super) lag: Option<(Moment, Duration)>,
    pub(super) skips: Option<Skips>,
    /// When `Election::is_leader` last returned true.
    pub(super) last_leader_check: Option<Moment>,
    /// How long a clone may outlive the loss of the lock, before the instance ends without a release. `None` is without a limit.
    pub(super) drain_timeout: Option<Duration>,
}

impl Work {
    pub(super) fn new(began: Moment) -> Self {
        Self {
            began,
            progress: AtomicU64::new(0),
            facts: Mutex::default(),
            urgent: Notify::new(),
        }
    }

    pub(super) fn facts(&self) -> MutexGuard<'_, Facts> {
        lock(&self.facts)
    }

    pub(super) fn progress(&self, now: Moment) {
        let nanos = now.since(self.began).as_nanos().try_into();
        self.progress.fetch_max(nanos.unwrap_or(u64::MAX), Relaxed);
    }

    fn last_progress(&self) -> Moment {
        self.began + Duration::from_nanos(self.progress.load(Relaxed))
    }

    /// The watchdog's deadline, or the time of the stall if there was one. [`Moment::NEVER`] if the work has ended in another
    /// way.
    pub(super) fn stalls_at(&self, watchdog: Duration) -> Moment {
        let facts = self.facts();
        match facts.stalled {
            Some(stalled) => stalled,
            None if facts.has_ended => Moment::NEVER,
            None => self.last_progress() + watchdog,
        }
    }

    pub(super) fn mark_stalled(&self, now: Moment, watchdog: Duration) {
        self.facts().stalled = Some(now);
        self.fail(Message::of_stall(watchdog));
        self.end(Ending::Stalled);
    }

    pub(super) fn fail(&self, why: Message) {
        let mut facts = self.facts();
        if facts.outcome.is_none() {
            facts.failure.get_or_insert(why);
        }
    }

    /// Records the outcome, unless there already is one. After an earlier failure, each ending but a stall counts as `Failed`.
    pub(super) fn end(&self, ending: Ending) {
        let mut facts = self.facts();
        if facts.outcome.is_some() {
            return;
        }
        facts.never_began = ending == Ending::NotBegun;
        let (outcome, why) = ending.into_parts();
        facts.has_ended = true;
        facts.failure = facts.failure.take().or(why);
        let has_failed = facts.failure.is_some() && outcome != Some(Outcome::Stalled);
        facts.outcome = if has_failed {
            Some(Outcome::Failed)
        } else {
            outcome
        };
    }

    /// The recent panic or error to report as the cause, if the work ends now.
    pub(super) fn suspected(&self, now: Moment) -> Option<&'static str> {
        let (at, why) = self.facts().suspected?;
        // A program may catch a panic or an error, and continue. Assume that it has, if progress followed or `RECOVERY` has
        // passed.
        (at >= self.last_progress() && now.since(at) < RECOVERY).then_some(why)
    }

    /// Sets the final outcome, once the last clone of the leadership is dropped. `otherwise` is the fallback if no outcome is
    /// recorded and no failure is suspected.
    pub(super) fn close(&self, now: Moment, otherwise: Ending) {
        self.end(match self.suspected(now) {
            Some(why) if !matches!(otherwise, Ending::Failed(_)) => Ending::failed(why),
            _ => otherwise,
        });
    }

    /// Whether the work was asked to stop, and has neither ended nor shown progress for `timeout`. If there is a
    /// watchdog (`is_watched`) and the work has shown progress since the request, this is false, and the watchdog decides.
    pub(super) fn ignores_stop(&self, now: Moment, timeout: Duration, is_watched: bool) -> bool {
        let facts = self.facts();
        let progress = self.last_progress();
        let is_silent =
            |asked: Moment| now.since(asked.max(progress)) >= timeout && !(is_watched && progress > asked);
        !facts.has_ended && facts.asked_to_stop.is_some_and(is_silent)
    }

    pub(super) fn report(&self, now: Moment, watchdog: Option<Duration>) -> WorkReport {
        // With a watchdog, work counts as healthy only up to its last progress. Otherwise, work that hangs at each start would
        // seem to recover before a long watchdog fires.
        let healthy_until = if watchdog.is_some() {
            self.last_progress()
        } else {
            now
        };
        let facts = self.facts();
        let lasting = facts
            .problem
            .filter(|(since, _)| now.since(*since) >= PROBLEM_THRESHOLD);
        let problem = facts
            .failure
            .clone()
            .or(lasting.map(|(_, problem)| Message::new(problem)));
        let is_healthy = facts.outcome.is_none() && problem.is_none();
        WorkReport {
            outcome: facts.outcome,
            problem,
            has_recovered: is_healthy && healthy_until.since(self.began) >= RECOVERY,
            watchdog,
            lag: facts.lag.map(|(at, lag)| lag.saturating_add(now.since(at))),
            skips: facts.skips,
            ..WorkReport::default()
        }
    }
}

#[cfg(test)]
mod tests;
