//! When a leader renews its lock. The schedule decides which outages it survives, but never whether it leads: only the grant does.

use std::time::Duration;

use crate::lock::{Grant, Moment, Ttl, random_below};

/// A grace period shortens the longest interval no further than this, so that the shortest stays above a second. Each renewal moves
/// the `renewTime` of a Lease to a later whole second, which would otherwise run ahead of the clock.
const INTERVAL_MIN: Duration = Duration::from_millis(1250);

/// When to renew the `last` grant: after a third of the TTL on average, and earlier by the grace period. The random part spreads the
/// renewals of streams that started together.
pub(super) fn first_try(last: &Grant, ttl: Ttl, grace_period: Duration) -> Moment {
    let usual = ttl.as_duration() * 11 / 30;
    let longest = usual.saturating_sub(grace_period).max(usual.min(INTERVAL_MIN));
    last.sent + longest * 9 / 11 + random_below(longest * 2 / 11)
}

/// How long to wait after this many failures in a row: a 30th of the TTL at first, then twice and four times as long. If all leaders
/// repeated their requests quickly, a busy API server would not recover.
pub(super) fn retry_after(ttl: Ttl, failures: u32) -> Duration {
    clamp_backoff(ttl.as_duration() / 30 * (1 << (failures.clamp(1, 3) - 1)))
}

/// When to try once more, whatever became of earlier tries.
pub(super) fn last_try(last: &Grant, ttl: Ttl, grace_period: Duration) -> Moment {
    let margin = grace_period + ttl.last_reply_margin();
    Moment::from_origin(last.valid_until.since_origin().saturating_sub(margin))
}

/// At most 5 s, because with a TTL of an hour, a free lock would otherwise stay free for minutes. At least 10 ms, so that a tiny TTL
/// causes no flood of requests.
pub(super) fn clamp_backoff(delay: Duration) -> Duration {
    delay.clamp(Duration::from_millis(10), Duration::from_secs(5))
}

#[cfg(test)]
mod tests;
