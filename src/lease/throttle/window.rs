//! An adaptive concurrency limit for renewals, so that a slow API server does not get slower. This decides only when a call begins.
//!
//! A grant counts from the moment when its write is sent. So if the server has too little capacity, it is better to wait here than in the
//! server's queue: the renewals come later, but each gains a whole TTL. As TCP's congestion window does, the window grows while writes are
//! quick, and shrinks while they are slow.
//!
//! A server can also be slow without being busy, because an admission webhook delays each write. Then waiting does not help. So a renewal
//! goes ahead without a slot if even the smallest window makes no write quick, or if it would otherwise be too late.

use std::{
    collections::VecDeque,
    pin::pin,
    sync::{Arc, Mutex},
    time::Duration,
};

use futures_util::FutureExt;
use tokio::{
    sync::{OwnedSemaphorePermit, Semaphore},
    time::{Instant, timeout},
};

use crate::support::{last_logged::LastLogged, log::log, mutex::lock, telemetry::LEASE};

const SLOTS_MIN: usize = 16;
const SLOTS_MAX: usize = 256;

/// Kubernetes' own objective for the latency of a write. The window shrinks above it, and grows below it.
pub(super) const TARGET: Duration = Duration::from_secs(1);

/// How many latencies are remembered.
const SAMPLES: usize = 16;

/// Enough time for the window to shrink and the server's queue to drain. If writes stay slow for longer, renewals stop waiting.
const DRAIN_TIME: Duration = Duration::from_secs(10);

const WARN_AGAIN: Duration = Duration::from_secs(300);

/// A concurrency permit, or `None` if the call proceeds without one.
pub(super) type Slot = Option<OwnedSemaphorePermit>;

pub(super) struct Window {
    slots: Arc<Semaphore>,
    state: Mutex<Measurements>,
}

#[derive(Default)]
struct Measurements {
    /// The number of slots beyond [`SLOTS_MIN`].
    grown: usize,
    /// How long the last successful writes took, the latest one first.
    latencies: VecDeque<Duration>,
    last_write: Option<Instant>,
    /// Since when no recent write has met the [`TARGET`].
    slow_since: Option<Instant>,
    warned: LastLogged,
}

impl Measurements {
    /// The delay that all recent writes had. A queue delays every write, so only this part can come from our load.
    fn least_latency(&self) -> Duration {
        self.latencies.iter().copied().min().unwrap_or_default()
    }

    /// How much time to leave for the next write. As in TCP's retransmission timer, it is more if the latency varies.
    fn reserve(&self) -> Duration {
        let most = self.latencies.iter().copied().max().unwrap_or_default();
        let spread = most.saturating_sub(self.least_latency());
        // Ignore a spread of up to `TARGET`, which the resizing of the window causes by itself.
        most * 3 / 2
            + if spread > TARGET {
                spread * 4
            } else {
                Duration::ZERO
            }
    }

    fn may_wait(&self, until: Instant, deadline: Instant) -> bool {
        self.slow_since.is_none_or(|since| since.elapsed() < DRAIN_TIME) && until + self.reserve() <= deadline
    }
}

impl Window {
    pub(super) fn new() -> Self {
        Self {
            slots: Arc::new(Semaphore::new(SLOTS_MIN)),
            state: Mutex::default(),
        }
    }

    /// Waits until a renewal may begin, at most for half of the time that its grant has `left`.
    pub(super) async fn slot(&self, left: Duration) -> Slot {
        let mut slot = pin!(Arc::clone(&self.slots).acquire_owned());
        let end = Instant::now() + left;
        // Check after each step whether waiting still helps. The first steps are short, because behind a slow admission webhook the write
        // may need nearly all of the remaining time.
        for (n, step) in [16, 16, 8, 8, 8].map(|part| left / part).into_iter().enumerate() {
            let since = Instant::now();
            if !lock(&self.state).may_wait(since + step, end) {
                return slot.now_or_never()?.ok();
            }
            if let Ok(slot) = timeout(step, &mut slot).await {
                return slot.ok();
            }
            let mut state = lock(&self.state);
            if state.last_write < Some(since) {
                break;
            }
            if n > 0 && state.warned.is_due((), WARN_AGAIN) {
                log!(
                    warn, target: LEASE,
                    "this process delays its renewals, because the API server is slow to answer so many at once. Raise the TTL or use fewer streams if that lasts"
                );
            }
        }
        None
    }

    /// See [`Admission::queue_time`](super::admission::Admission::queue_time).
    pub(super) fn queue_time(&self, is_overloaded: bool) -> Option<Duration> {
        let state = lock(&self.state);
        let latest = state.latencies.front().copied().unwrap_or_default();
        let still_answers = state.last_write.is_some_and(|at| at.elapsed() < latest * 2);
        let stays_slow = state.latencies.len() == SAMPLES && state.least_latency() > TARGET / 2;
        (still_answers && (stays_slow || is_overloaded)).then(|| state.least_latency())
    }

    /// Records the latency of a successful write, and resizes the window. Shrinking consumes the renewal's `slot`.
    pub(super) fn written(&self, slot: &mut Slot, latency: Duration) {
        let mut state = lock(&self.state);
        state.last_write = Some(Instant::now());
        state.latencies.truncate(SAMPLES - 1);
        state.latencies.push_front(latency);
        let is_slow = state.least_latency() > TARGET;
        state.slow_since = is_slow.then(|| state.slow_since.unwrap_or_else(Instant::now));
        if !is_slow {
            if self.slots.available_permits() == 0 && SLOTS_MIN + state.grown < SLOTS_MAX {
                self.slots.add_permits(1);
                state.grown += 1;
            }
        } else if state.grown > 0
            && let Some(slot) = slot.take()
        {
            slot.forget();
            state.grown -= 1;
        }
    }
}

#[cfg(test)]
mod tests;
