//! Requests to stop the work of a leadership, with their reasons. The coordinator, `run` and `serve` all use them.

use std::sync::atomic::{AtomicU8, Ordering::SeqCst};

use tokio::sync::Notify;
use tokio_util::sync::CancellationToken;

/// If several reasons apply, the later one in this list decides what happens after the work.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum StopReason {
    /// A clone of the leadership was released.
    Released,
    /// The runner has given up on the lock, as `leasewarden run` does a grace period before the grant ends. An actual loss does
    /// not set this reason: `Leadership::lost` reports it.
    Lost,
    /// The stream is transferred or paused, or another replica has claimed it. This process stands by again.
    Moved,
    /// This process no longer wants to lead the stream.
    Shutdown,
}

/// The requests to stop one leadership. None is ever taken back.
#[derive(Debug, Default)]
pub(crate) struct Stop {
    /// One bit for each reason.
    reasons: AtomicU8,
    changes: Notify,
    /// Cancelled by each request, and also when the leadership has ended without one.
    pub(super) signal: CancellationToken,
}

impl Stop {
    pub(crate) fn request(&self, reason: StopReason) {
        self.reasons.fetch_or(1 << reason as u8, SeqCst);
        self.changes.notify_waiters();
        self.signal.cancel();
    }

    pub(crate) fn has(&self, reason: StopReason) -> bool {
        self.reasons.load(SeqCst) & 1 << reason as u8 != 0
    }

    /// The requested reason with the highest priority. `None` if no stop was requested.
    pub(crate) fn reason(&self) -> Option<StopReason> {
        use StopReason::{Lost, Moved, Released, Shutdown};
        [Shutdown, Moved, Lost, Released]
            .into_iter()
            .find(|reason| self.has(*reason))
    }

    /// Completes after a request for any reason. Cancellation safe.
    pub(crate) async fn requested(&self) {
        self.wait_until(|| self.reason().is_some()).await;
    }

    /// Completes after a request for this reason. Cancellation safe.
    pub(crate) async fn requested_for(&self, reason: StopReason) {
        self.wait_until(|| self.has(reason)).await;
    }

    async fn wait_until(&self, is_requested: impl Fn() -> bool) {
        loop {
            // Subscribe before the check, so that a request in between is not missed.
            let changed = self.changes.notified();
            if is_requested() {
                return;
            }
            changed.await;
        }
    }
}

#[cfg(test)]
mod tests {
    use std::pin::pin;

    use futures_util::FutureExt;

    use super::*;

    #[test]
    fn a_shutdown_decides_in_any_order_and_a_move_is_not_forgotten() {
        for reasons in [
            [StopReason::Moved, StopReason::Shutdown],
            [StopReason::Shutdown, StopReason::Moved],
        ] {
            let stop = Stop::default();
            assert_eq!(stop.reason(), None);
            let mut moved = pin!(stop.requested_for(StopReason::Moved));
            for reason in reasons {
                if !stop.has(StopReason::Moved) {
                    assert!(moved.as_mut().now_or_never().is_none());
                }
                stop.request(reason);
                assert!(stop.requested().now_or_never().is_some());
            }
            assert!(moved.now_or_never().is_some());
            assert_eq!(stop.reason(), Some(StopReason::Shutdown));
        }
    }
}
