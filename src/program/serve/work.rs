//! Handles the reports of clients about their work: `/progress`, `/outcome`, and the header that announces an outcome.

use std::{sync::Arc, time::Duration};

use axum::{
    http::{HeaderMap, StatusCode},
    response::NoContent,
};
use schemars::JsonSchema;
use serde::Deserialize;
use tokio_util::sync::CancellationToken;

use super::{
    app::App,
    json::{Post, choice},
    options::Options,
    problem::{Code, Problem},
};
use crate::{
    Leadership, StreamName,
    election::Ending,
    lock::{Moment, WorkProblem, WorkReport, replica_name},
    support::mutex::lock,
};

/// The header `Leasewarden-Reports`, in which a client announces that it will report the outcome of its work.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(super) enum Reports {
    #[default]
    Nothing,
    Outcome,
    OutcomeWithoutRenewals,
}

impl Reports {
    pub(super) const HEADER: &str = "Leasewarden-Reports";
    pub(super) const VALUES: [(&str, Self); 2] = [
        ("outcome", Self::Outcome),
        ("outcome, never-renews", Self::OutcomeWithoutRenewals),
    ];

    pub(super) fn of(headers: &HeaderMap) -> Result<Self, Problem> {
        Ok(choice(headers, Self::HEADER, &Self::VALUES)?.unwrap_or_default())
    }

    /// The report to send to the store for `/acquire` or `/renew`. `None` if the client has announced nothing.
    pub(super) fn report(self, has_recovered: bool) -> Option<WorkReport> {
        (self != Self::Nothing).then(|| WorkReport {
            has_recovered,
            never_renews: self == Self::OutcomeWithoutRenewals,
            ..WorkReport::default()
        })
    }
}

/// The header that says how many events a client has skipped in its leadership.
pub(super) const SKIPPED: &str = "Leasewarden-Skipped";

fn skipped(headers: &HeaderMap) -> Result<u64, Problem> {
    let Some(sent) = headers.get(SKIPPED) else {
        return Ok(0);
    };
    let count = sent.to_str().ok().and_then(|text| text.parse().ok());
    count.ok_or_else(|| Problem::bad_request(format!("the header {SKIPPED} must be a count, such as 3")))
}

/// How your work has ended.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Deserialize, JsonSchema)]
#[serde(rename_all = "lowercase")]
pub(super) enum WorkOutcome {
    /// It is done, as a job after a successful run.
    Finished,
    /// It has ended because somebody asked for that. A job that stops for a shutdown of the server counts as failed.
    Stopped,
    /// It has failed.
    Failed,
    /// It has ended, but you cannot tell how.
    Unknown,
}

impl WorkOutcome {
    pub(super) fn with(self, message: Option<&str>) -> Result<Ending, Problem> {
        match (self, message) {
            (Self::Failed, message) => Ok(Ending::failed(message.unwrap_or_default())),
            (_, Some(_)) => Err(Problem::bad_request(
                "only the outcome \"failed\" has a message. Leave it out",
            )),
            (Self::Finished, None) => Ok(Ending::Finished),
            (Self::Stopped, None) => Ok(Ending::Stopped),
            (Self::Unknown, None) => Ok(Ending::Unknown),
        }
    }
}

/// The work of a client of `/lead`. Its outcome is passed to the election only when the client stops leading, so that the
/// watchdog stays active until then.
pub(super) struct ClientWork {
    leadership: Leadership,
    options: Options,
    /// Whether the client has reported progress, or has a session. Otherwise, a disconnect is not a failure: the client may have given up
    /// waiting just as it got the lock.
    has_begun: bool,
    skipped: u64,
    ending: Option<Ending>,
    /// Ends the reply of `/lead`, and so releases the lock.
    done: CancellationToken,
}

impl ClientWork {
    pub(super) fn new(leadership: Leadership, options: Options, done: CancellationToken) -> Self {
        Self {
            leadership,
            options,
            done,
            has_begun: options.has_session,
            skipped: 0,
            ending: None,
        }
    }

    /// Whether the client has sent its outcome, or has given up its session.
    pub(super) fn has_ended(&self) -> bool {
        self.ending.is_some() || self.done.is_cancelled()
    }

    /// Tells the election how the work has ended. The client's own outcome takes precedence over `seen`, the ending that the
    /// server has observed. `seen` is `None` if the client has disconnected without being asked to stop.
    pub(super) fn end(self, seen: Option<Ending>) {
        let is_announced = self.options.reports != Reports::Nothing;
        let ending = match self.ending.or(seen) {
            Some(Ending::Stopped) if is_announced && !self.has_begun => Ending::NotBegun,
            Some(Ending::Stopped) if is_announced && self.options.is_job => {
                Ending::of_interrupted_job(self.leadership.stop())
            }
            Some(ending) => ending,
            None if !is_announced => Ending::Unknown,
            None if self.done.is_cancelled() => Ending::NotBegun,
            None if self.has_begun => Ending::failed("closed its connection without an outcome"),
            // The work may have run, and its reports may be lost, so a minimum hold applies.
            None => Ending::Stopped,
        };
        // A release without an outcome resets the stream's failure count. This job may have crashed, so report `Stopped`, which
        // keeps the count.
        let is_doubtful =
            ending == Ending::Unknown && self.options.may_be_job() && self.leadership.is_valid();
        self.leadership
            .end(if is_doubtful { Ending::Stopped } else { ending });
    }
}

/// Progress of your work.
#[derive(Debug, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub(super) struct Progress {
    /// The `instance` of your line `leading`.
    instance: String,
    /// How long ago the work last showed progress, in milliseconds. Default: 0.
    age_ms: Option<u64>,
    /// How far the work is behind its input, in milliseconds. The lag then grows until you send another.
    lag_ms: Option<u64>,
    /// The reason why the work cannot go on. If you send a problem for 10 seconds, the stream shows as failing. Progress without one ends it.
    problem: Option<WorkProblem>,
}

/// The end of your work.
#[derive(Debug, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub(super) struct Report {
    /// The `instance` of your line `leading`. To give up a session before its work has begun, send its name with `stopped`.
    instance: String,
    outcome: WorkOutcome,
    /// Why the work has failed. Everybody who may read the lock can read this. It is cut after 256 bytes.
    message: Option<String>,
    /// In a session: false keeps the lock until you close the connection, as a process may want that is about to exit. Default: true.
    release: Option<bool>,
}

impl App {
    fn update_work(
        &self,
        stream: StreamName,
        instance: String,
        skipped: u64,
        update: impl FnOnce(&mut ClientWork),
    ) -> Result<NoContent, Problem> {
        // Answer a misrouted request with 421, which clients log and retry. They would treat a 409 as the end of their
        // leadership.
        let server = replica_name(&instance);
        if server != instance && server != self.elector.settings.name {
            let text = "this instance belongs to another server. Send all requests of a client to the same one. In a Service, set sessionAffinity: ClientIP";
            return Err(Problem::new(
                StatusCode::MISDIRECTED_REQUEST,
                Code::BadRequest,
                text,
            ));
        }
        let key = (stream, instance);
        let mut leads = self.leads();
        let Some(work) = leads.get_mut(&key).and_then(|lock| lock.work.as_mut()) else {
            let text = format!(
                "this instance does not lead {} through /lead of this server. Send the `instance` of your line `leading`, before you close that connection",
                key.0
            );
            return Err(Problem::new(StatusCode::CONFLICT, Code::NotHeld, text));
        };
        // The header is a running total, and reports may be repeated or reordered. So add only an increase.
        if skipped > work.skipped {
            work.leadership.add_skips(skipped - work.skipped);
            work.skipped = skipped;
        }
        update(work);
        Ok(NoContent)
    }
}

pub(super) async fn progress(app: Arc<App>, post: Post<Progress>) -> Result<NoContent, Problem> {
    let (progress, skipped) = (post.body, skipped(&post.headers)?);
    let age = Duration::from_millis(progress.age_ms.unwrap_or(0));
    let at = Moment::from_origin(app.now().since_origin().saturating_sub(age));
    app.update_work(post.stream, progress.instance, skipped, |work| {
        work.has_begun = true;
        work.leadership.progress_at(at);
        work.leadership.set_problem(progress.problem);
        if let Some(lag) = progress.lag_ms {
            work.leadership.set_lag(Duration::from_millis(lag));
        }
    })
}

pub(super) async fn outcome(app: Arc<App>, post: Post<Report>) -> Result<NoContent, Problem> {
    let (stream, report, skipped) = (post.stream, post.body, skipped(&post.headers)?);
    let ending = report.outcome.with(report.message.as_deref())?;
    if ending == Ending::Stopped && lock(&app.sessions).give_up((stream.clone(), report.instance.clone())) {
        return Ok(NoContent);
    }
    app.update_work(stream, report.instance, skipped, |work| {
        // Keep the first failure, as `Leadership::fail` does.
        if !matches!(work.ending, Some(Ending::Failed(_))) {
            work.ending = Some(ending);
        }
        if work.options.has_session && report.release != Some(false) {
            work.done.cancel();
        }
    })
}
