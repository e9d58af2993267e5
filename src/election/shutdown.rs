//! When each stream of a coordinator is asked to stop during a shutdown, and when its work is dropped.
//!
//! A stream has no leader from the end of its work until a standby has acquired its lock. If the store is slow, the streams should
//! therefore queue here, where they still work, and not in the store.

use std::time::Duration;

use tokio::{
    sync::watch,
    time::{Instant, sleep, timeout},
};
use tokio_util::{
    sync::{CancellationToken, DropGuard},
    task::TaskTracker,
};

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
    /// `None` if the program has not chosen one.
    pub(super) drain_timeout: Option<Duration>,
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

    /// Asks the streams to stop, each when no more `releases` are under way. Hand-overs overlap only as far as `limit` requires.
    pub(super) async fn stop_staggered(
        &self,
        streams: Vec<RunningStream>,
        releases: &TaskTracker,
        ttl: Duration,
        limit: Duration,
    ) {
        let drain_limit = limit / 10 * 9;
        let abort_work = self.abort_work.clone();
        // A task, because the caller may drop this future.
        tokio::spawn(async move {
            sleep(drain_limit).await;
            abort_work.cancel();
        });

        let count = u32::try_from(streams.len()).unwrap_or(u32::MAX).max(1);
        // Work that ends slowly puts no load on the store, so all of it together delays the others by no more than this.
        let wait_budget = limit.min(ttl) / 10;
        // If the limit cuts the default short anyway, the time is better spent on pacing.
        let default = if ttl < drain_limit { Some(ttl) } else { None };
        let drain = streams
            .iter()
            .filter_map(|stream| stream.drain_timeout.or(default))
            .max();
        let stop_window = drain_limit
            .saturating_sub(drain.unwrap_or_default().max(limit / 10))
            .max(wait_budget);

        let begin = Instant::now();
        let until = |end: Duration| end.saturating_sub(begin.elapsed());
        let mut slot_end = Duration::ZERO;
        // Nothing is hurried in the first third, so that the store can catch up after a burst of renewals.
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
    // Even a timeout of zero takes a millisecond, and there may be thousands of streams.
    if !limit.is_zero() {
        let _ = timeout(limit, event).await;
    }
}

#[cfg(test)]
mod tests;
