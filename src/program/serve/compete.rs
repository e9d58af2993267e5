//! Waits for the lock on behalf of a caller of `lead`: without a limit, for a limited time, or not at all.

use std::{
    sync::{Arc, Mutex},
    time::Duration,
};

use tokio::{
    select,
    sync::watch,
    time::{Instant, sleep, timeout},
};

use super::{app::App, lead::Line, options::Options, problem::Problem, work::ClientWork};
use crate::{
    Leadership, LockError, StreamName,
    election::ElectionEvent,
    lock::Operation,
    program::targets,
    support::{log::emit, mutex::lock},
};

/// Why the store has given no definite answer since its last one.
type LastError = Arc<Mutex<Option<LockError>>>;

impl App {
    pub(super) async fn compete(
        &self,
        stream: &StreamName,
        options: Options,
        sender: &watch::Sender<Line>,
    ) -> Result<Leadership, Problem> {
        let mut elector = self.elector.clone().ttl(options.ttl).min_hold(options.min_hold);
        let last_error = LastError::default();
        elector = elector.on_event_immediately(track_last_error(Arc::clone(&last_error)));
        if options.kind.is_finite() {
            elector = elector.for_finite_work();
        }
        if !options.has_reports() {
            elector = elector.without_reports();
        }
        if let Some(watchdog) = options.watchdog {
            elector = elector.watchdog(watchdog)?;
        }
        if let Some(wait) = options.wait {
            // It is short, because a job that starts late may run after another replica's minimum hold.
            let store_timeout =
                (options.ttl.as_duration() / 3).clamp(Duration::from_secs(5), Duration::from_secs(30));
            let began = Instant::now();
            select! {
                biased;
                () = self.send_keepalives(options, sender, &last_error) => return Err(Problem::stopping()),
                _ = timeout(store_timeout / 2, self.wait_for_own_releases(stream)) => {}
            }
            elector = elector.wait_at_most(
                wait.saturating_sub(began.elapsed()),
                store_timeout.saturating_sub(began.elapsed()),
            );
        }
        let answer = elector
            .lead_unless(stream, self.send_keepalives(options, sender, &last_error))
            .await;
        if options.wait.is_some() {
            log_skip(stream, answer.as_ref());
        }
        answer
            .ok_or_else(Problem::stopping)?
            .map_err(|error| acquire_problem(stream, options.wait, &error))
    }

    /// Repeats the caller's line, until the caller has gone or the server stops.
    async fn send_keepalives(&self, options: Options, sender: &watch::Sender<Line>, last_error: &LastError) {
        loop {
            select! {
                () = sender.closed() => return,
                () = self.shutdown.admission_closed(options.kind) => return,
                () = sleep(options.keepalive_interval()) => {
                    let detail = lock(last_error).as_ref().map(ToString::to_string);
                    sender.send_replace(Line::Waiting { detail });
                }
            }
        }
    }

    /// A caller cannot wait for the release of its lock. Without this, its next job could be refused because of the one before.
    async fn wait_for_own_releases(&self, stream: &StreamName) {
        let is_releasing = || {
            let sessions = self.sessions();
            let mut works = sessions.iter().filter(|((name, _), _)| name == stream);
            works.any(|(_, work)| work.as_ref().is_none_or(ClientWork::has_ended))
        };
        while is_releasing() {
            sleep(Duration::from_millis(10)).await;
        }
    }
}

/// Clients raise the detail as it is, often far from the call that names the lock.
fn acquire_problem(stream: &StreamName, wait: Option<Duration>, error: &LockError) -> Problem {
    let failure = format!("did not get the lock {:?}", stream.as_str());
    let detail = match (error, wait) {
        (LockError::ActionRequired(_), _) | (_, None) => error.to_string(),
        (_, Some(Duration::ZERO)) => format!("{failure} with a wait of 0: {error}. Try again later"),
        // Clients send the time that is left, such as 4999 ms.
        (_, Some(wait)) => format!("{failure} within {wait:.1?}: {error}. Try again later, or wait longer"),
    };
    Problem::of(error, detail)
}

/// A client with a limited wait may log nothing if it does not lead.
fn log_skip(stream: &StreamName, answer: Option<&Result<Leadership, LockError>>) {
    let (is_held, reason) = match answer {
        Some(Ok(_)) => return,
        Some(Err(held @ LockError::Held { .. })) => (true, format!("it is {held}")),
        Some(Err(error)) => (false, format!("of an error: {error}")),
        None => (
            false,
            "the client or this server has stopped before it got the lock".to_owned(),
        ),
    };
    let stream = stream.clone();
    emit(move || {
        if is_held {
            tracing::info!(target: targets::SERVE, %stream, "a client skips {stream}, because {reason}");
        } else {
            tracing::warn!(target: targets::SERVE, %stream, "a client skips {stream}, because {reason}");
        }
    });
}

fn track_last_error(last_error: LastError) -> impl Fn(ElectionEvent) {
    move |event| {
        if let ElectionEvent::Request {
            operation: Operation::Acquire,
            error,
            ..
        } = event
        {
            let mut last_error = lock(&last_error);
            let earlier = last_error.take();
            *last_error = error
                .filter(|error| !error.is_definite())
                .map(|error| error.after(earlier));
        }
    }
}
