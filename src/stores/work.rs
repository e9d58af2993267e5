//! How the stores keep a [`WorkRecord`] with the writes that they send anyway. All of it is pure.
//!
//! The SQLite store updates the record in its transaction. Redis and MongoDB decide on the server, where our Rust code does not run. So
//! each request carries an [`Entry`] about its own leadership, and the server only counts the earlier entries that have failed.

use serde::Serialize;

use crate::lock::{LockRequest, LockState, Message, Operation, WorkRecord, WorkReport};

/// A lock with what is known about its work.
#[derive(Debug, Clone)]
pub(crate) struct StoredLock {
    pub(crate) state: LockState,
    /// A released lock is kept only for its failures. Its state has expired at the time of the release.
    pub(crate) is_released: bool,
    pub(crate) work: Option<WorkRecord>,
}

impl StoredLock {
    /// The answer of [`LockService::record`](crate::LockService::record).
    pub(crate) fn record(self) -> Option<LockState> {
        (!self.is_released).then_some(self.state)
    }

    /// The answer of [`Backend::record_with_work`](crate::lock::Backend::record_with_work).
    pub(crate) fn record_with_work(mut self) -> Option<(LockState, WorkRecord)> {
        let work = self.work.take();
        self.record().zip(work)
    }

    /// Whether the record of the work counts any failures, of the last leadership or of earlier ones.
    pub(crate) fn has_failures(&self) -> bool {
        self.work.as_ref().is_some_and(|work| work.failures > 0)
    }
}

pub(super) fn to_json(work: &WorkRecord) -> Option<String> {
    serde_json::to_string(work).ok()
}

/// An unreadable record counts as none.
pub(super) fn from_json(json: &str) -> Option<WorkRecord> {
    WorkRecord::or_none(&mut serde_json::Deserializer::from_str(json))
        .ok()?
        .map(|work| *work)
}

/// The part of a request's report that is about its own leadership.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
#[serde(rename_all = "camelCase")]
pub(super) struct Entry {
    /// The record as if no leadership had come before, as JSON.
    pub(super) record: String,
    /// Whether the work has an outcome. If so, later entries of the same leadership do not replace this one.
    pub(super) has_ended: bool,
    /// Whether this entry begins a minimum hold. Only the first such entry may replace an entry that has ended.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub(super) is_hold: bool,
    /// The failure message of this leadership. It counts if the work has ended, or if another instance takes over the expired lock.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) failure: Option<Message>,
    /// Whether this entry resets the count of earlier failures.
    pub(super) ends_failures: bool,
}

impl Entry {
    /// Returns `None` if the request has nothing to report. Then a continuing leadership keeps its entry, and a new one has none.
    pub(super) fn of(request: &LockRequest<'_>) -> Option<Self> {
        let (holder, report) = (request.instance.as_str(), request.report.as_ref());
        let after = |failures| {
            let last = WorkRecord {
                failures,
                ..WorkRecord::default()
            };
            match request.operation {
                Operation::Acquire => WorkRecord::begin(Some(&last), None, holder, report),
                _ => WorkRecord::next(Some(&last), Some(report?)),
            }
        };
        let own = after(0)?;
        let successor = WorkRecord::begin(Some(&own), Some(holder), "", Some(&WorkReport::default()))?;
        Some(Self {
            record: to_json(&own)?,
            has_ended: own.outcome.is_some(),
            is_hold: own.minimum_hold,
            failure: (successor.failures > 0).then(|| successor.failure.unwrap_or_else(|| Message::new(""))),
            ends_failures: after(1)?.failures == own.failures,
        })
    }
}

/// The record of an [`Entry`], with the failures that the server has counted before it, and the message of the last one.
pub(super) fn with_earlier(record: &str, failures: u32, failure: Option<&str>) -> Option<WorkRecord> {
    let mut work = from_json(record)?;
    work.failures = work.failures.saturating_add(failures);
    if work.failure.is_none() && failures > 0 {
        work.failure = failure.map(Message::new);
    }
    Some(work)
}

// This needs real servers, so plain `cargo test` leaves it out, as it does the targets that require the feature `testkit`.
#[cfg(test)]
#[cfg(all(target_os = "linux", feature = "testkit"))]
mod tests;
