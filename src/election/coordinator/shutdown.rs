//! When each stream of a coordinator is asked to stop during a shutdown, and when its work is dropped.
//!
//! A stream has no leader from the end of its work until a standby has acquired its lock. If all streams stopped at once, their
//! releases would queue up in a slow store. So the stops are staggered, and each stream keeps working until it is next.

use std::time::Duration;

use tokio::{
    sync::watch,
    time::{Instant, sleep, timeout},
};
use tokio_util::{
    sync::{CancellationToken, DropGuard},
    task::TaskTracker,
};

use crate::election::settings::Settings;

/// Shared by all streams of a coordinator.
#[derive(Default)]
pub(super) struct Shutdown {
    /// When the latest call of `shutdown` was made, and its limit.
    call: watch::Sender<Option<(Instant, Duration)>>,
    /// Cancelled when work must be dropped, so that its lock is released within the limit.
    pub(super) abort_work: CancellationToken,
}

/// A stream whose work runs. Dropping this asks it to stop.
pub(super) struct RunningStream {
    pub(super) stop: DropGuard,
    pub(super) stopped: CancellationToken,
}

impl Shutdown {
    pub(super) fn begin(&self, limit: Duration) {
        self.call.send_replace(Some((Instant::now(), limit)));
    }

    /// No stream competes again once this is true.
    pub(super) fn has_begun(&self) -> bool {
        self.call.borrow().is_some()
    }

    /// Waits until a shutdown has begun, and returns the rest of its limit.
    pub(super) async fn begun(&self) -> Duration {
        let _ = self.call.subscribe().wait_for(Option::is_some).await;
        let call = *self.call.borrow();
        call.map_or(Duration::ZERO, |(at, limit)| limit.saturating_sub(at.elapsed()))
    }

    /// Asks the streams to stop one by one, each when no `releases` are in flight. Handovers overlap only as far as `limit`
    /// requires.
    pub(super) async fn stop_staggered(
        &self,
        streams: Vec<RunningStream>,
        releases: &TaskTracker,
        settings: &Settings,
        limit: Duration,
    ) {
        let ttl = settings.ttl.as_duration();
        let drain_limit = limit / 10 * 9;
        let abort_work = self.abort_work.clone();
        // Spawn the timer, so that it fires even if the caller drops this future.
        tokio::spawn(async move {
            sleep(drain_limit).await;
            abort_work.cancel();
        });

        let count = u32::try_from(streams.len()).unwrap_or(u32::MAX).max(1);
        // The total time to wait for work to end, in equal slots for the streams. It is short, because draining work puts no load
        // on the store.
        let wait_budget = limit.min(ttl) / 10;
        // Reserve time for the default drain timeout, the TTL, only if it fits into the limit. Otherwise use the time to stagger
        // the stops.
        let default = if ttl < drain_limit { Some(ttl) } else { None };
        let drain = settings.drain_timeout.or(default);
        // All streams are asked to stop within this time, so that the last one can still drain.
        let stop_window = drain_limit
            .saturating_sub(drain.unwrap_or_default().max(limit / 10))
            .max(wait_budget);

        let begin = Instant::now();
        let until = |end: Duration| end.saturating_sub(begin.elapsed());
        let mut slot_end = Duration::ZERO;
        // `latest` is the deadline for moving on to the next stream. The deadlines are spread over the last two thirds of the
        // window, so that the store can first catch up after a burst of renewals.
        let mut latest = stop_window / 3;
        for stream in streams {
            drop(stream.stop);
            slot_end += wait_budget / count;
            latest += stop_window / 3 * 2 / count;
            wait(until(slot_end.min(latest)), stream.stopped.cancelled()).await;
            let waiting = Instant::now();
            wait(until(latest), releases.wait()).await;
            slot_end += waiting.elapsed();
        }
    }
}

async fn wait(limit: Duration, event: impl Future<Output = ()>) {
    // Skip a timeout of zero, because even that takes a millisecond, and there may be thousands of streams.
    if !limit.is_zero() {
        let _ = timeout(limit, event).await;
    }
}

#[cfg(test)]
mod tests;
