//! The methods with which work reports its progress, lag and outcome. They record the values in `election::work`, and the next
//! renewal or the release sends them to the store.

use std::time::Duration;

use jiff::Timestamp;

use super::Leadership;
use crate::{
    election::{Ending, StopReason},
    lock::{Message, Moment, WorkProblem},
};

impl Leadership {
    /// Tells the [watchdog](crate::LeaderElector::watchdog) that the work is alive. This only reads the clock, so you can call it for each
    /// event. Call it also when the work has found nothing to do.
    pub fn progress(&self) {
        self.0.work.progress(self.now());
    }

    /// Records progress at an earlier time, for a runner that learns of it with a delay.
    pub(crate) fn progress_at(&self, at: Moment) {
        self.0.work.progress(at);
    }

    /// Says that the work has failed, and asks all clones to [stop](Self::stop_requested). Then [`release`](Self::release) the lock, or
    /// return from the work of a coordinator. The stream shows as `Failing` until the work runs again, and longer if it keeps failing.
    /// A panic counts as a failure without this call.
    ///
    /// **Everybody who may read the lock can read `message`**, so keep secrets and your users' data out of it. It is cut after 256 bytes.
    /// Only the first call counts.
    ///
    /// ```
    /// # use leasewarden::{LeaderElector, lock::InMemoryLockService};
    /// # async fn export() -> std::io::Result<()> { Ok(()) }
    /// # #[tokio::main(flavor = "current_thread", start_paused = true)]
    /// # async fn main() -> Result<(), Box<dyn std::error::Error>> {
    /// # let elector = LeaderElector::new(InMemoryLockService::new());
    /// let leadership = elector.lead("export").await?;
    /// if let Err(error) = leadership.run(export()).await? {
    ///     leadership.fail(format!("could not export: {}", error.kind()));
    /// }
    /// leadership.release().await;
    /// # Ok(()) }
    /// ```
    pub fn fail(&self, message: impl std::fmt::Display) {
        self.0.work.fail(Message::new(&message.to_string()));
        self.stop().request(StopReason::Released);
    }

    /// Records how the work has ended, and turns the watchdog off. An earlier [`fail`](Self::fail) takes precedence over a
    /// successful `ending`.
    pub(crate) fn end(&self, ending: Ending) {
        self.0.work.end(ending);
    }

    /// Asks the work to stop for a shutdown that waits for it. A service that ignores this shows as `Failing`, as after a move.
    pub(crate) fn request_shutdown(&self) {
        self.0.work.facts().asked_to_stop.get_or_insert(self.now());
        self.stop().request(StopReason::Shutdown);
    }

    /// Reports how far the work is behind its input, such as the age of the message that it handles. `leasewarden status`, the
    /// dashboard and the alert `LeasewardenLagging` show that.
    ///
    /// **The lag grows until your next call**, so that work which hangs falls behind. So keep reporting [`Duration::ZERO`] while there is
    /// nothing to do. The next renewal carries the lag, so you can call this for each message. It does not count as [progress](Self::progress).
    ///
    /// ```
    /// # use std::time::{Duration, SystemTime};
    /// # fn example(leadership: &leasewarden::Leadership, oldest_message: Option<SystemTime>) {
    /// let lag = oldest_message.and_then(|sent_at| sent_at.elapsed().ok());
    /// leadership.set_lag(lag.unwrap_or(Duration::ZERO));
    /// # }
    /// ```
    pub fn set_lag(&self, lag: Duration) {
        self.0.work.facts().lag = Some((self.now(), lag));
    }

    /// Counts events that the work has just skipped. The next renewal carries the sum.
    pub(crate) fn add_skips(&self, count: u64) {
        let now = Timestamp::try_from(self.0.locks.clock().wall()).unwrap_or_default();
        let mut facts = self.0.work.facts();
        let skips = facts.skips.get_or_insert_default();
        skips.count = skips.count.saturating_add(count);
        skips.last_at = now.as_second();
    }

    /// Sets or clears the problem that blocks the running work. A problem that lasts shows the stream as `Failing`.
    pub(crate) fn set_problem(&self, problem: Option<WorkProblem>) {
        let mut facts = self.0.work.facts();
        let since = facts.problem.map(|(since, _)| since);
        facts.problem = problem.map(|problem| (since.unwrap_or_else(|| self.now()), problem.text()));
    }

    /// Like [`fail`](Self::fail), but the work may go on. It has failed only if the leadership ends soon, without further progress.
    pub(crate) fn suspect_failure(&self, why: &'static str) {
        self.0.work.facts().suspected = Some((self.now(), why));
    }

    /// Renews the lock now, for an outcome that must reach the store although the release has to wait.
    pub(crate) fn report_now(&self) {
        self.0.work.urgent.notify_one();
    }
}
