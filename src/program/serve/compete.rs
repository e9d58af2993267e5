//! Waits for the lock on behalf of a caller of `lead`: without a limit, for a limited time, or not at all.

use std::{
    sync::{Arc, Mutex},
    time::Duration,
};

use tokio::{
    select,
    sync::watch,
    time::{sleep, timeout},
};

use super::{app::App, lead::Line, options::Options, problem::Problem, work::ClientWork};
use crate::{
    LeaderElector, Leadership, LockError, StreamName,
    election::ElectionEvent,
    lock::{Clock, Operation, SystemClock},
    support::mutex::lock,
};

/// `None` after giving up.
type Answer = Option<Result<Leadership, LockError>>;

impl App {
    pub(super) async fn compete(
        &self,
        stream: &StreamName,
        options: Options,
        tell: &watch::Sender<Line>,
    ) -> Result<Leadership, Problem> {
        let mut elector = self.elector.clone().ttl(options.ttl).min_hold(options.min_hold);
        if !options.has_reports() {
            elector = elector.without_reports();
        }
        if let Some(watchdog) = options.watchdog {
            elector = elector.watchdog(watchdog)?;
        }
        let answer = match options.wait {
            Some(wait) => Box::pin(self.wait_at_most(wait, elector, stream, options, tell)).await,
            None => self.wait(&elector, stream, self.farewell(options, tell)).await,
        };
        Ok(answer.ok_or_else(Problem::stopping)??)
    }

    /// Repeats the caller's line, until the caller has gone or the server stops.
    async fn farewell(&self, options: Options, tell: &watch::Sender<Line>) {
        loop {
            select! {
                () = tell.closed() => return,
                () = self.stop.cancelled() => return,
                () = sleep(options.line_pause()) => tell.send_modify(|_| {}),
            }
        }
    }

    async fn wait(
        &self,
        elector: &LeaderElector,
        stream: &StreamName,
        give_up: impl Future<Output = ()>,
    ) -> Answer {
        tokio::pin!(give_up);
        // After a stall, the election gives other replicas a head start. That must not be over before the lock is free.
        let stalled_until = lock(&self.stalled).get(stream).copied();
        if let Some(until) = stalled_until {
            select! {
                () = SystemClock.sleep_until(until) => {}
                () = &mut give_up => return None,
            }
        }
        elector.lead_unless(stream, give_up).await
    }

    /// Only a last try says `Held`. A standby sends nothing while it waits, so it could mistake an outage for another leader.
    async fn wait_at_most(
        &self,
        wait: Duration,
        elector: LeaderElector,
        stream: &StreamName,
        options: Options,
        tell: &watch::Sender<Line>,
    ) -> Answer {
        let fault = Arc::new(Mutex::new(None));
        let elector = elector.on_event_immediately({
            let fault = Arc::clone(&fault);
            move |event| {
                if let ElectionEvent::Request {
                    operation: Operation::Acquire,
                    error,
                    ..
                } = event
                {
                    let mut fault = lock(&fault);
                    *fault = error
                        .filter(|error| !error.is_definite())
                        .map(|error| error.after(fault.take()));
                }
            }
        });
        // The time for the last try. It is short, because a job that starts late may run after another replica's minimum hold.
        let patience = (options.ttl.as_duration() / 3).clamp(Duration::from_secs(5), Duration::from_secs(30));
        let tries = async {
            let time_is_up = async {
                let _ = timeout(wait, self.farewell(options, tell)).await;
            };
            if !wait.is_zero()
                && let Some(answer) = self.wait(&elector, stream, time_is_up).await
            {
                return Some(answer);
            }
            select! {
                biased;
                () = self.farewell(options, tell) => return None,
                _ = timeout(patience / 2, self.own_releases(stream)) => {}
            }
            let elector = elector.clone().without_waiting();
            elector.lead_unless(stream, self.farewell(options, tell)).await
        };
        let no_answer = || LockError::Unknown("the API server or other store does not respond".to_owned());
        let answer = timeout(wait.saturating_add(patience), tries).await;
        answer.unwrap_or_else(|_| Some(Err(lock(&fault).take().unwrap_or_else(no_answer))))
    }

    /// A caller cannot wait for the release of its lock. Without this, its next job could be refused because of the one before.
    async fn own_releases(&self, stream: &StreamName) {
        let is_releasing = || {
            let led = self.led();
            let mut works = led.iter().filter(|((name, _), _)| name == stream);
            works.any(|(_, work)| work.as_ref().is_none_or(ClientWork::has_ended))
        };
        while is_releasing() {
            sleep(Duration::from_millis(10)).await;
        }
    }
}
