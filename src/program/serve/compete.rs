//! Waits for the lock on behalf of a client of `lead`: without a limit, for a limited time, or not at all.

use std::{pin::pin, sync::Arc, time::Duration};

use tokio::{
    select,
    time::{Instant, sleep, timeout},
};

use super::{
    app::App,
    lead::{Client, Line},
    options::Options,
    problem::Problem,
    work::ClientWork,
};
use crate::{
    Leadership, LockError, StreamName,
    election::{Call, WorkKind},
    lock::LastError,
    program::targets,
    support::log::log,
};

/// A stopping server may be killed during a job, so it gives other servers a head start on jobs with at least this minimum hold. A shorter
/// hold could end during that head start, and this server would then run the job a second time.
const YIELDING_HOLD: Duration = Duration::from_secs(5);

impl App {
    pub(super) async fn compete(
        &self,
        stream: &StreamName,
        options: Options,
        client: &Client,
    ) -> Result<Leadership, Problem> {
        let began = Instant::now();
        let last_error = Arc::<LastError>::default();
        let mut keepalives = pin!(self.send_keepalives(options, client, &last_error));
        if options.kind == WorkKind::Service {
            select! {
                biased;
                () = &mut keepalives => return Err(Problem::stopping()),
                may_label = self.may_label.wait(options.wait) => may_label?,
            }
        }
        let is_late_service = options.kind == WorkKind::Service && self.shutdown.has_begun();
        let elector = if is_late_service {
            &self.late_elector
        } else {
            &self.elector
        };
        let mut elector = elector.clone().ttl(options.ttl).min_hold(options.min_hold);
        if let Some(watchdog) = options.watchdog {
            elector = elector.watchdog(watchdog)?;
        }
        // Retry only briefly while the store does not answer. If a job got its lock much later, the minimum hold of another replica's run
        // could be over, and the job would repeat that run.
        let store_timeout =
            (options.ttl.as_duration() / 3).clamp(Duration::from_secs(5), Duration::from_secs(30));
        if options.wait.is_some() || options.kind.is_finite() {
            select! {
                biased;
                () = &mut keepalives => return Err(Problem::stopping()),
                _ = timeout(store_timeout / 2, self.wait_for_own_releases(stream)) => {}
            }
        }
        let mut call = options.wait.map_or_default(|wait| {
            Call::limited(
                wait.saturating_sub(began.elapsed()),
                store_timeout.saturating_sub(began.elapsed()),
            )
        });
        let yields =
            self.shutdown.has_begun() && options.kind == WorkKind::Job && options.min_hold >= YIELDING_HOLD;
        call.kind = options.kind;
        call.is_leaving = is_late_service || yields;
        call.reports = options.has_reports();
        call.is_for_client = true;
        call.last_error = Some(Arc::clone(&last_error));
        let answer = elector.lead_unless(stream, call, keepalives).await;
        if options.wait.is_some() {
            log_skip(stream, answer.as_ref());
        }
        answer
            .ok_or_else(Problem::stopping)?
            .map_err(|error| acquire_problem(stream, options.wait, &error))
    }

    /// Sends `waiting` lines as keepalives. Completes when the client leaves, or when a shutdown stops granting this kind of
    /// lock.
    async fn send_keepalives(&self, options: Options, client: &Client, last_error: &LastError) {
        loop {
            select! {
                () = client.left() => return,
                () = self.shutdown.admission_closed(options.kind) => return,
                () = sleep(options.keepalive_interval()) => {
                    let denial = self.may_label.denial().filter(|_| options.kind == WorkKind::Service);
                    let detail = last_error.get().or(denial).map(|error| error.to_string());
                    client.lines.send_replace(Line::Waiting { detail });
                }
            }
        }
    }

    /// Waits for this server's pending releases of `stream`. A client does not await its release, so its next job or lock could otherwise
    /// find the lock still held by its previous one.
    async fn wait_for_own_releases(&self, stream: &StreamName) {
        let pending: Vec<_> = self
            .leads()
            .iter()
            .filter(|((name, _), lock)| {
                name == stream && lock.work.as_ref().is_none_or(ClientWork::has_ended)
            })
            .map(|(_, lock)| lock.released.clone())
            .collect();
        for released in pending {
            released.cancelled().await;
        }
    }
}

/// The error for a failed acquisition. After a limited wait, the text names the lock, because clients raise the text unchanged, and
/// users often see it far from the call.
fn acquire_problem(stream: &StreamName, wait: Option<Duration>, error: &LockError) -> Problem {
    let failure = format!("did not get the lock {:?}", stream.as_str());
    let detail = match (error, wait) {
        (LockError::ActionRequired(_), _) | (_, None) => error.to_string(),
        (_, Some(Duration::ZERO)) => format!("{failure} with a wait of 0: {error}. Try again later"),
        // Round the wait, because clients send their remaining time, such as 4999 ms.
        (_, Some(wait)) => format!("{failure} within {wait:.1?}: {error}. Try again later, or wait longer"),
    };
    Problem::of(error, detail)
}

/// Logs why a client with a limited wait did not get the lock, because the client may skip its job silently.
fn log_skip(stream: &StreamName, answer: Option<&Result<Leadership, LockError>>) {
    match answer {
        Some(Ok(_)) => {}
        Some(Err(held @ LockError::Held { .. })) => {
            log!(info, target: targets::SERVE, %stream, "a client skips {stream}, because it is {held}");
        }
        Some(Err(error)) => {
            log!(warn, target: targets::SERVE, %stream, "a client skips {stream}, because of an error: {error}");
        }
        None => {
            log!(warn, target: targets::SERVE, %stream, "a client skips {stream}, because the client or this server has stopped before it got the lock");
        }
    }
}
