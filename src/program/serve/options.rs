//! The options of a request to lead.

use std::time::Duration;

use axum::http::HeaderMap;
use schemars::JsonSchema;
use serde::Deserialize;
use serde_json::Value;

use super::{json::choice, locks::ttl, problem::Problem, session, work::Reports};
use crate::{
    Ttl,
    election::{WorkKind, check_watchdog},
};

/// A client names the kind of its work in a header.
impl WorkKind {
    pub(super) const HEADER: &str = "Leasewarden-Kind";
    pub(super) const VALUES: [(&str, Self); 4] = [
        ("service", Self::Service),
        ("job", Self::Job),
        ("lock", Self::Lock),
        ("nested", Self::Nested),
    ];
}

/// Options for leading a stream.
#[derive(Debug, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
#[allow(clippy::struct_field_names, reason = "the names say their unit to callers")]
pub(super) struct Lead {
    /// How long the lock stays held if the server crashes, in milliseconds. Default: 15000.
    ttl_ms: Option<u64>,
    /// Ends your leadership if your work shows no progress for this many milliseconds. At least 100. Default: no watchdog.
    #[schemars(with = "Option<u64>")]
    watchdog_ms: Option<Value>,
    /// Gives up with the code `held` if another instance still leads after this many milliseconds. 0 tries once. Default: no limit.
    #[schemars(with = "Option<u64>")]
    wait_ms: Option<Value>,
    /// Keeps the lock for at least this many milliseconds after it was acquired, even if you close the connection sooner. Default: 0.
    #[schemars(with = "Option<u64>")]
    min_hold_ms: Option<Value>,
}

#[derive(Debug, Clone, Copy, Default)]
pub(super) struct Options {
    pub(super) ttl: Ttl,
    pub(super) watchdog: Option<Duration>,
    pub(super) wait: Option<Duration>,
    pub(super) min_hold: Duration,
    pub(super) reports: Reports,
    pub(super) kind: WorkKind,
    /// Whether the other replicas skip this run, so that none of them would complete it.
    pub(super) is_job: bool,
    pub(super) has_session: bool,
}

impl Options {
    pub(super) fn new(lead: &Lead, headers: &HeaderMap) -> Result<Self, Problem> {
        let reports = Reports::of(headers)?;
        let kind = choice(headers, WorkKind::HEADER, &WorkKind::VALUES)?;
        let has_session = session::name(headers)?.is_some();
        let watchdog = time("watchdog_ms", lead.watchdog_ms.as_ref(), "have no watchdog")?;
        let min_hold = time("min_hold_ms", lead.min_hold_ms.as_ref(), "have no minimum hold")?;
        let wait = time("wait_ms", lead.wait_ms.as_ref(), "wait without a limit")?;
        // If the client sends no kind, infer it from the wait. A minimum hold is no hint, because a service can have one too.
        let guess = if wait.is_some() {
            WorkKind::Job
        } else {
            WorkKind::Service
        };
        let min_hold = min_hold.unwrap_or_default();
        let is_plain_lock = matches!(kind, Some(WorkKind::Lock | WorkKind::Nested)) && min_hold.is_zero();
        if has_session && !(is_plain_lock && reports != Reports::Nothing) {
            return Err(Problem::bad_request(
                "only a plain lock can have a session. Send the kind `lock` or `nested`, announce an outcome, and leave out min_hold_ms",
            ));
        }
        Ok(Self {
            has_session,
            ttl: ttl(lead.ttl_ms)?,
            watchdog: watchdog.map(check_watchdog).transpose()?,
            wait,
            min_hold,
            reports,
            kind: kind.unwrap_or(guess),
            // The guess alone is not enough, because a service may try only once.
            is_job: kind == Some(WorkKind::Job) || (kind.unwrap_or(guess).is_finite() && !min_hold.is_zero()),
        })
    }

    /// Whether requests to the store carry work reports. A minimum hold needs them, because its expiry would otherwise look like
    /// a crash.
    pub(super) fn has_reports(self) -> bool {
        self.reports != Reports::Nothing || self.watchdog.is_some() || !self.min_hold.is_zero()
    }

    /// Whether the work may be a job. That includes a service with a minimum hold, which may run a job once in each leadership.
    pub(super) fn may_be_job(self) -> bool {
        self.kind.is_finite() || !self.min_hold.is_zero()
    }

    /// How often a client with a watchdog should send progress. That is at least once per renewal, because a renewal needs recent
    /// progress to report a recovery, or a drain that is still active.
    pub(super) fn progress_interval(self) -> Option<Duration> {
        Some((self.watchdog? / 4).min(self.ttl.as_duration() / 3))
    }

    /// The longest time between two lines. It is at most half of the 5 seconds that clients are promised, so that a line may be late.
    pub(super) fn keepalive_interval(self) -> Duration {
        (self.ttl.as_duration() / 6).clamp(Duration::from_millis(50), Duration::from_millis(2500))
    }
}

fn time(field: &str, value: Option<&Value>, without: &str) -> Result<Option<Duration>, Problem> {
    let millis = value.map(|value| {
        value.as_u64().ok_or_else(|| {
            Problem::bad_request(format!(
                "{field} must be a whole number of milliseconds, such as 60000. Leave it out to {without}"
            ))
        })
    });
    Ok(millis.transpose()?.map(Duration::from_millis))
}
