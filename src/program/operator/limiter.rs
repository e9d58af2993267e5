//! Rate-limits status writes by their [`Priority`]. A change of leader or state is never limited, except a change to `Overdue`.
//!
//! A status that shows an `expirationTime` must be refreshed before that time passes, so it has a steady cost in writes per
//! second. The budget limits the sum of these costs. Writes that only update the lag or the count of skipped events get the rest.
//!
//! All namespaces share one budget. The costs are derived from the watched statuses, so a standby knows them when it takes over.
//!
//! Each namespace is guaranteed an equal share. A namespace above its share makes room by omitting `expirationTime` at its next
//! refreshes. Foreign Leases get only the budget that our streams leave unused, and make room in the same way.

use std::{collections::HashMap, sync::Arc, time::Duration};

use tokio::time::Instant;

use super::{plan::Priority, work_queue::Key};
use crate::{
    crd::{ChangeStreamLeaderStatus, READY},
    program::observe::{conditions::Reason, resource},
};

/// The cost of one write per second. Costs are fixed-point integers, so that their sum does not drift.
const WRITE: u64 = 1_000_000;

/// For this long after an attempt to write a lag, a tenth of the budget is reserved for such writes.
const LAG_RESERVATION: Duration = Duration::from_secs(60);

/// How many statuses may change to `Overdue` each second. An overloaded API server makes thousands of leaders overdue at once.
/// Each would cost a read, a write, and another write after its next renewal, and so keep the server overloaded.
pub(crate) const OVERDUE_PER_SECOND: u8 = 10;

#[derive(Default)]
pub(crate) struct Limiter {
    /// The budget, scaled by [`WRITE`] like all costs.
    limit: u64,
    /// The sum of `costs`.
    used: u64,
    costs: HashMap<Key, u64>,
    /// The sum for each namespace that has costs.
    by_namespace: HashMap<Arc<str>, u64>,
    /// The sum of `foreign_costs`. Foreign Leases do not count towards `used` or `by_namespace`.
    foreign_used: u64,
    foreign_costs: HashMap<Key, u64>,
    overdue: FixedWindow,
    late_refreshes: FixedWindow,
    lags: FixedWindow,
    /// When a lag write was last attempted.
    last_lag: Option<Instant>,
    /// When lag writes and foreign Leases last needed more than the spare budget together. Foreign Leases then give up their
    /// part.
    last_shortage: Option<Instant>,
}

impl Limiter {
    pub(crate) fn new(writes_per_second: u32) -> Self {
        Self {
            limit: u64::from(writes_per_second) * WRITE,
            ..Self::default()
        }
    }

    /// Records the cost of the status that an object has or is about to get, even beyond the budget. `None` removes the cost.
    pub(crate) fn record(&mut self, object: &Key, status: Option<&ChangeStreamLeaderStatus>) {
        let refreshed = status.filter(|status| status.expiration_time.is_some());
        let ttl = refreshed.and_then(|status| status.lease_duration_seconds?.try_into().ok());
        let mut cost = ttl.and_then(cost);
        let ready = refreshed.and_then(|status| resource::reason(status, READY));
        self.foreign_used -= self.foreign_costs.remove(object).unwrap_or(0);
        if ready == Some(Reason::ForeignLease)
            && let Some(cost) = cost.take()
        {
            self.foreign_used += cost;
            self.foreign_costs.insert(object.clone(), cost);
        }
        let before = self.costs.remove(object).unwrap_or(0);
        let change = |sum: u64| sum - before + cost.unwrap_or(0);
        self.used = change(self.used);
        if let Some(cost) = cost {
            self.costs.insert(object.clone(), cost);
        }
        let own = change(self.by_namespace.remove(&object.namespace).unwrap_or(0));
        if own > 0 {
            self.by_namespace.insert(object.namespace.clone(), own);
        }
    }

    /// Whether an `expirationTime` with this TTL would exceed both the budget and the share of its namespace.
    pub(crate) fn is_over_budget(&self, object: &Key, ttl: Duration, now: Instant) -> bool {
        let Some(cost) = cost(ttl.as_secs()) else {
            return false;
        };
        let with = |sum: u64| sum - self.costs.get(object).unwrap_or(&0) + cost;
        let has_lags = self.last_lag.is_some_and(|at| now < at + LAG_RESERVATION);
        let limit = self.limit - if has_lags { self.limit / 10 } else { 0 };
        let own = self.by_namespace.get(&object.namespace);
        let namespaces = self.by_namespace.len() as u64 + u64::from(own.is_none());
        with(self.used) > limit && with(*own.unwrap_or(&0)).saturating_mul(namespaces) > limit
    }

    /// Whether our streams' refreshes and lag writes leave enough budget to show the `expirationTime` of a foreign Lease.
    pub(crate) fn has_room_for_foreign(&self, object: &Key, ttl: Duration, now: Instant) -> bool {
        let others = self.used + self.foreign_used - self.foreign_costs.get(object).unwrap_or(&0);
        self.last_shortage.is_none_or(|at| at + LAG_RESERVATION <= now)
            && others + cost(ttl.as_secs()).unwrap_or(0) <= self.limit
    }

    /// Whether one more status may change to `Overdue` now. If so, this counts the change.
    pub(crate) fn admit_overdue(&mut self, now: Instant) -> bool {
        self.overdue
            .try_acquire(OVERDUE_PER_SECOND.into(), Duration::from_secs(1), now)
    }

    /// Whether a status may be written now. If so, this counts the write.
    pub(crate) fn admit(&mut self, priority: Priority, now: Instant) -> bool {
        match priority {
            Priority::Change | Priority::Refresh => true,
            Priority::LateRefresh => self
                .late_refreshes
                .try_acquire(10, Duration::from_millis(100), now),
            Priority::Lag => {
                self.last_lag = Some(now);
                let spare = self.limit.saturating_sub(self.used);
                // The window lasts up to a second, or longer if less than one write per second is spare.
                let permits = (spare / WRITE).max(1);
                let interval = (1000 * permits * WRITE).checked_div(spare);
                let is_admitted =
                    interval.is_some_and(|ms| self.lags.try_acquire(permits, Duration::from_millis(ms), now));
                if self.lags.attempts * WRITE + self.foreign_used > spare {
                    self.last_shortage = Some(now);
                }
                is_admitted
            }
        }
    }
}

/// A fixed-window rate limiter. A window begins with the first attempt after the previous window has elapsed.
#[derive(Default)]
pub(crate) struct FixedWindow {
    since: Option<Instant>,
    /// The attempts in this window, including the rejected ones.
    attempts: u64,
}

impl FixedWindow {
    /// Takes one of the `limit` permits of the current window, which lasts for `interval`. Returns false if none is left.
    pub(crate) fn try_acquire(&mut self, limit: u64, interval: Duration, now: Instant) -> bool {
        if self.has_elapsed(interval, now) {
            self.since = Some(now);
            self.attempts = 0;
        }
        self.attempts += 1;
        self.attempts <= limit
    }

    /// Whether the next attempt would begin a new window.
    pub(crate) fn has_elapsed(&self, interval: Duration, now: Instant) -> bool {
        self.since.is_none_or(|since| since + interval <= now)
    }
}

/// The cost of refreshing a status: one write every two thirds of a TTL. `None` for a TTL of 0.
fn cost(ttl_seconds: u64) -> Option<u64> {
    Some((WRITE * 3 / 2).checked_div(ttl_seconds)?.max(1))
}

#[cfg(test)]
mod tests {
    use serde_json::{from_value, json};

    use super::*;

    /// Refreshes the statuses of a namespace, and returns how many have an `expirationTime`.
    fn refresh(limiter: &mut Limiter, namespace: &str, streams: usize) -> usize {
        let status = json!({"expirationTime": "2026-01-01T00:00:00Z", "leaseDurationSeconds": 15});
        let status = from_value(status).unwrap();
        let shown = (0..streams).filter(|stream| {
            let key = Key::new(Some(namespace), &stream.to_string());
            let fits = !limiter.is_over_budget(&key, Duration::from_secs(15), Instant::now());
            limiter.record(&key, fits.then_some(&status));
            fits
        });
        shown.count()
    }

    /// Asks each millisecond for ten seconds, and counts how often the answer is yes.
    fn count(admit: impl FnMut(&Instant) -> bool) -> usize {
        let begun = Instant::now();
        (0..10_000)
            .map(|ms| begun + Duration::from_millis(ms))
            .filter(admit)
            .count()
    }

    #[tokio::test(start_paused = true)]
    async fn a_namespace_that_has_taken_the_whole_budget_gives_others_their_share() {
        let mut limiter = Limiter::new(20);
        assert_eq!(refresh(&mut limiter, "flood", 1000), 200);
        for _ in 0..2 {
            assert_eq!(refresh(&mut limiter, "small", 5), 5);
            assert_eq!(refresh(&mut limiter, "large", 1000), 66);
            assert_eq!(refresh(&mut limiter, "flood", 1000), 129);
        }
    }

    #[tokio::test(start_paused = true)]
    async fn other_tools_get_only_what_our_streams_and_their_lags_leave() {
        let at = "2026-01-01T00:00:00Z";
        let ready = json!({"type": READY, "status": "True", "reason": "ForeignLease", "message": "", "lastTransitionTime": at});
        let status = json!({"expirationTime": at, "leaseDurationSeconds": 15, "conditions": [ready]});
        let status = from_value(status).unwrap();
        let refresh_foreign = |limiter: &mut Limiter| {
            let shown = (0..500).filter(|election| {
                let key = Key::new(Some("kube-system"), &election.to_string());
                let fits = limiter.has_room_for_foreign(&key, Duration::from_secs(15), Instant::now());
                limiter.record(&key, fits.then_some(&status));
                fits
            });
            shown.count()
        };
        let mut limiter = Limiter::new(20);
        assert_eq!(refresh_foreign(&mut limiter), 200);
        assert_eq!(refresh(&mut limiter, "shop", 150), 150);
        assert_eq!(refresh_foreign(&mut limiter), 50);
        assert_eq!(count(|now| limiter.admit(Priority::Lag, *now)), 50);
        assert_eq!(refresh_foreign(&mut limiter), 0);
    }

    #[tokio::test(start_paused = true)]
    async fn each_priority_has_its_rate_and_lags_get_a_tenth_of_a_full_budget() {
        let mut limiter = Limiter::new(20);
        assert_eq!(refresh(&mut limiter, "shop", 1000), 200);
        assert_eq!(count(|now| limiter.admit(Priority::Lag, *now)), 0);
        assert_eq!(refresh(&mut limiter, "shop", 1000), 180);
        let priorities = [
            Priority::Change,
            Priority::Refresh,
            Priority::LateRefresh,
            Priority::Lag,
        ];
        assert_eq!(
            priorities.map(|priority| count(|now| limiter.admit(priority, *now))),
            [10_000, 10_000, 1000, 20]
        );
        assert_eq!(count(|now| limiter.admit_overdue(*now)), 100);
    }
}
