//! The reports of a leader about its work, and the record that a store keeps of them. All of it is pure.
//!
//! A leader attaches a [`WorkReport`] to the requests that it sends anyway. The store merges it into the [`WorkRecord`] that it keeps with
//! the lock. The record outlives a leadership, because observers miss short ones. It never causes running work to lose its lock.

use std::{
    sync::Arc,
    time::{Duration, SystemTime},
};

use serde::{Deserialize, Deserializer, Serialize};

use super::holder::{Holder, replica_name};
use crate::support::text::{printable, shorten};

const MESSAGE_MAX: usize = 256;

// The next leader inherits only the message of a failure, and observers read from it how the leadership ended. Stores have these texts
// from earlier releases too, so they must never change.
const STALL: &str = "stalled: no progress for";
const EXPIRY: &str = "did not renew the lock in time";
const RESTART: &str = "crashed, and its container has restarted";

/// Text about the work that everybody who may read the lock can see. It is short, and safe to print.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(from = "String", into = "String")]
pub(crate) struct Message(Arc<str>);

impl Message {
    pub(crate) fn new(text: &str) -> Self {
        // Truncate before escaping, because escaping can make a huge text six times as long.
        let text = printable(&shorten(text.trim(), MESSAGE_MAX));
        let text = if text.is_empty() { "no message" } else { &text };
        Self(shorten(text, MESSAGE_MAX).into())
    }

    pub(crate) fn as_str(&self) -> &str {
        &self.0
    }

    pub(crate) fn of_stall(watchdog: Duration) -> Self {
        Self::new(&format!("{STALL} {watchdog:?}"))
    }

    pub(crate) fn is_stall(&self) -> bool {
        self.0.starts_with(STALL)
    }

    /// The replica whose lock has expired, if that is the failure.
    pub(crate) fn expired_replica(&self) -> Option<&str> {
        self.0.strip_suffix(EXPIRY)?.strip_suffix(' ')
    }

    /// The reason of the crash, if that is the failure.
    pub(crate) fn crash_reason(&self) -> Option<&'static str> {
        (self.as_str() == RESTART).then_some(WorkReport::RESTARTED)
    }
}

impl From<String> for Message {
    fn from(text: String) -> Self {
        Self::new(&text)
    }
}

impl From<Message> for String {
    fn from(message: Message) -> Self {
        message.as_str().to_owned()
    }
}

impl std::fmt::Display for Message {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str(&self.0)
    }
}

/// How the work of a leadership ended.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub(crate) enum Outcome {
    /// It is done, as a job after a successful run.
    Finished,
    /// It was asked to stop: for a shutdown, a move or a pause.
    Stopped,
    Failed,
    /// The watchdog saw no progress. The work may still run, so the lock may be left to expire.
    Stalled,
    /// An outcome that a newer version wrote, and this version does not know.
    #[serde(other)]
    Unknown,
}

impl Outcome {
    /// The name shown in a status and in tables. It must never change, because the operator parses it when it reads a status back.
    pub(crate) fn name(self) -> &'static str {
        match self {
            Self::Finished => "Finished",
            Self::Stopped => "Stopped",
            Self::Failed => "Failed",
            Self::Stalled => "Stalled",
            Self::Unknown => "Unknown",
        }
    }

    pub(crate) fn is_failure(self) -> bool {
        matches!(self, Self::Failed | Self::Stalled)
    }
}

/// Why work that follows a change stream does not get on.
#[derive(Debug, Clone, Copy, Deserialize)]
#[cfg_attr(feature = "crd", derive(schemars::JsonSchema))]
#[serde(rename_all = "kebab-case")]
pub(crate) enum WorkProblem {
    /// It cannot read the stream, or save its position.
    CannotFollow,
    /// It tries an event again and again.
    FailingEvents,
    /// It skips one event after another.
    SkippingEvents,
    /// Only the library's follower names a cause. A client of `serve` cannot.
    #[serde(skip)]
    Cause(#[serde(skip)] &'static str),
}

impl WorkProblem {
    pub(crate) fn text(self) -> &'static str {
        match self {
            Self::CannotFollow => "cannot follow the change stream",
            Self::FailingEvents => "fails on its events",
            Self::SkippingEvents => "skips all its events",
            Self::Cause(text) => text,
        }
    }
}

/// The events that a follower has given up on, because its failure hook or its dead letters have accepted them.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct Skips {
    /// The skips of this leadership. Each request carries the whole count, so a lost or repeated request does no harm.
    pub(crate) count: u64,
    /// The skips of earlier leaderships. Only a [`WorkRecord`] sets this, and a report does not.
    pub(crate) earlier: u64,
    /// The time of the last skip, in seconds since 1970, by the clock of the leader that skipped.
    pub(crate) last_at: i64,
}

impl Skips {
    pub(crate) fn total(self) -> u64 {
        self.earlier.saturating_add(self.count)
    }
}

/// A leader's report on its own work. By sending any report, the leader promises that it will also report how the work ends.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct WorkReport {
    /// Set once the work has ended. A release has none if the program did not say why it gave up the lock.
    pub(crate) outcome: Option<Outcome>,
    /// Why the work has failed, or else what is wrong while it runs.
    pub(crate) problem: Option<Message>,
    /// Whether the work has gone well for long enough to reset the failure count.
    pub(crate) has_recovered: bool,
    pub(crate) watchdog: Option<Duration>,
    /// How far the work is behind its input.
    pub(crate) lag: Option<Duration>,
    pub(crate) skips: Option<Skips>,
    /// Whether the holder takes the lock for the whole length of its job, as `ShedLock` does. Then no renewal is ever overdue.
    pub(crate) never_renews: bool,
    /// Whether the lock only stays held so that the job does not run again too soon. An outcome alone does not prove that no work runs:
    /// a remote client of `serve` may go on after its connection has broken.
    pub(crate) is_minimum_hold: bool,
    /// See [`WorkRecord::hold_until`].
    pub(crate) hold_until: Option<u64>,
    /// The reason of a crash, if the holder is dead and this is sent in its name. Only Leases store it.
    pub(crate) crash: Option<&'static str>,
}

impl WorkReport {
    /// The reason of a crash that the restarted container has found. It does not know why its predecessor ended.
    pub(crate) const RESTARTED: &str = "Restarted";

    pub(crate) fn after_restart() -> Self {
        Self {
            outcome: Some(Outcome::Failed),
            problem: Some(Message::new(RESTART)),
            crash: Some(Self::RESTARTED),
            ..Self::default()
        }
    }
}

/// A store's record of the work, as JSON. Later versions may add fields, which this one drops.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct WorkRecord {
    /// How the work of this leadership ended. If this is set while the lock is held, the lock is in a minimum hold, or the work has
    /// stalled. A pause has `Finished` if the work before it finished, and otherwise `Stopped`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) outcome: Option<Outcome>,
    /// How many leaderships in a row have failed, this one included.
    #[serde(skip_serializing_if = "is_default")]
    pub(crate) failures: u32,
    /// Why the last failed leadership failed.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) failure: Option<Message>,
    /// How many leaderships have finished their work. This distinguishes a recurring job from a leader that flaps.
    #[serde(skip_serializing_if = "is_default")]
    pub(crate) finished: u32,
    /// When the last of them finished, in seconds since 1970, by its leader's clock. Only Leases have this.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) finished_at: Option<i64>,
    /// The problem of work that still runs.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) problem: Option<Message>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) watchdog_ms: Option<u64>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) lag_s: Option<u64>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) skips: Option<Skips>,
    #[serde(skip_serializing_if = "is_default")]
    pub(crate) never_renews: bool,
    /// The holder says that no work runs, so a pause may take the lock from it.
    #[serde(skip_serializing_if = "is_default")]
    pub(crate) minimum_hold: bool,
    /// When the minimum hold of a running job ends, in milliseconds since 1970, by its leader's clock. It is there from the job's first
    /// write, so that it outlasts a crash. A release voids it.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) hold_until: Option<u64>,
}

fn is_default<T: Default + PartialEq>(value: &T) -> bool {
    *value == T::default()
}

impl WorkRecord {
    /// Creates the first record of `holder`. `last` is the record of the previous leadership, and `expired` is the previous holder if it
    /// never released the lock.
    ///
    /// A holder without a report gets no record, because it could never reset the failure count. A pause carries the counts over.
    pub(crate) fn begin(
        last: Option<&Self>,
        expired: Option<&str>,
        holder: &str,
        report: Option<&WorkReport>,
    ) -> Option<Self> {
        let mut last = last.cloned();
        // An expired lock is a failure, unless `holder` itself held it: an instance acquires again if the reply to its first try was lost.
        if let Some((last, expired)) = last.as_mut().zip(expired.filter(|expired| *expired != holder)) {
            last.fail(&format!("{} {EXPIRY}", replica_name(expired)));
        }
        let carried = |last: Self| Self {
            failures: last.failures,
            failure: last.failure,
            finished: last.finished,
            skips: last.skips.map(|skips| Skips {
                count: 0,
                earlier: skips.total(),
                ..skips
            }),
            ..Self::default()
        };
        if Holder::of(holder).is_pause() {
            let last = last?;
            let finished = last.outcome.filter(|outcome| *outcome == Outcome::Finished);
            return Some(Self {
                outcome: finished.or(Some(Outcome::Stopped)),
                ..carried(last)
            });
        }
        let mut record = carried(last.unwrap_or_default());
        record.update(report?);
        Some(record)
    }

    /// The record after a renewal or the release. `own` is the one that the same leadership has written before.
    pub(crate) fn next(own: Option<&Self>, report: Option<&WorkReport>) -> Option<Self> {
        let Some(report) = report else { return own.cloned() };
        let mut record = own.cloned().unwrap_or_default();
        record.update(report);
        Some(record)
    }

    /// Records a failure on behalf of a holder that is gone. Does nothing if the holder has already reported an outcome.
    pub(crate) fn fail(&mut self, why: &str) {
        self.update(&WorkReport {
            outcome: Some(Outcome::Failed),
            problem: Some(Message::new(why)),
            ..WorkReport::default()
        });
    }

    /// Like [`Self::fail`], for a holder that was asked to stop, and has done so without a release.
    pub(crate) fn stop(&mut self) {
        self.update(&WorkReport {
            outcome: Some(Outcome::Stopped),
            ..WorkReport::default()
        });
    }

    fn update(&mut self, report: &WorkReport) {
        self.minimum_hold |= report.is_minimum_hold;
        // Several requests may carry the same outcome, and it counts once.
        if self.outcome.is_some() {
            return;
        }
        self.outcome = report.outcome;
        if report.has_recovered || report.outcome == Some(Outcome::Finished) {
            (self.failures, self.failure) = (0, None);
        }
        match report.outcome {
            Some(Outcome::Finished) => self.finished = self.finished.saturating_add(1),
            Some(outcome) if outcome.is_failure() => {
                self.failures = self.failures.saturating_add(1);
                self.failure.clone_from(&report.problem);
            }
            _ => {}
        }
        let is_running = report.outcome.is_none();
        self.problem = report.problem.clone().filter(|_| is_running);
        self.lag_s = report.lag.filter(|_| is_running).map(|lag| lag.as_secs());
        if let Some(own) = report.skips {
            let earlier = self.skips.unwrap_or_default().earlier;
            self.skips = Some(Skips { earlier, ..own });
        }
        self.watchdog_ms = report
            .watchdog
            .map(|time| time.as_millis().try_into().unwrap_or(u64::MAX));
        self.never_renews = report.never_renews;
        self.hold_until = report.hold_until;
    }

    /// The end of the job's hold, if only this record keeps other jobs away at `now`. After the job, the lock itself does that, by the
    /// store's clock. The record then no longer counts, so that a difference between the replicas' clocks cannot skip the next run.
    pub(crate) fn hold_on_record(&self, now: SystemTime) -> Option<SystemTime> {
        let end = SystemTime::UNIX_EPOCH.checked_add(Duration::from_millis(self.hold_until?))?;
        (!self.minimum_hold && now < end).then_some(end)
    }

    /// Deserializes a record inside other JSON. An unreadable record becomes `None`, so that the lock that contains it can still be read.
    pub(crate) fn or_none<'de, D: Deserializer<'de>>(json: D) -> Result<Option<Box<Self>>, D::Error> {
        let value = serde_json::Value::deserialize(json)?;
        Ok(value
            .is_object()
            .then(|| serde_json::from_value(value).ok())
            .flatten())
    }
}

#[cfg(test)]
mod tests;
