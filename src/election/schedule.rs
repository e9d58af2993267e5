//! When a leader renews its lock. The schedule decides which outages it survives, but never whether it leads: only the grant does.

use std::time::Duration;

use crate::lock::{Grant, Moment, Ttl, random_below};

/// A grace period cannot push the renewal interval below this, so that it stays above a second after jitter. Each renewal moves
/// the `renewTime` of a Lease to a later whole second, so faster renewals would move it into the future.
const INTERVAL_MIN: Duration = Duration::from_millis(1250);

/// When to renew the `last` grant: after a third of the TTL on average, and earlier by the grace period. A jitter of 10% each way
/// spreads the renewals of streams that started together.
pub(super) fn first_try(last: &Grant, ttl: Ttl, grace_period: Duration) -> Moment {
    let usual = ttl.as_duration() * 11 / 30;
    let longest = usual.saturating_sub(grace_period).max(usual.min(INTERVAL_MIN));
    last.sent + longest * 9 / 11 + random_below(longest * 2 / 11)
}

/// The backoff after this many failed renewals in a row: a 30th of the TTL at first, then twice and four times as long. If all
/// leaders retried quickly, an overloaded API server would not recover.
pub(super) fn retry_after(ttl: Ttl, failures: u32) -> Duration {
    clamp_backoff(ttl.as_duration() / 30 * (1 << (failures.clamp(1, 3) - 1)))
}

/// The latest time to send a renewal whose reply can arrive before the work must stop. A pending request or backoff is cut short
/// then.
pub(super) fn last_try(last: &Grant, ttl: Ttl, grace_period: Duration) -> Moment {
    let margin = grace_period + ttl.last_reply_margin();
    Moment::from_origin(last.valid_until.since_origin().saturating_sub(margin))
}

/// Caps a backoff at 5 s, because with a TTL of an hour, a free lock would otherwise stay free for minutes. The minimum is 10 ms,
/// so that a tiny TTL causes no flood of requests.
pub(super) fn clamp_backoff(delay: Duration) -> Duration {
    delay.clamp(Duration::from_millis(10), Duration::from_secs(5))
}

#[cfg(test)]
mod tests;
