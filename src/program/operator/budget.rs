//! Limits how many statuses show an `expirationTime`, because each one has to be written again before that time passes. Writes that
//! only bring a lag up to date get the rest of the budget.
//!
//! All namespaces share one budget. It follows the statuses that the watches report, so a replica that takes over knows it already.
//!
//! A namespace always gets an equal share. If others have taken more, they give it back with their next refreshes.

use std::{
    collections::HashMap,
    time::{Duration, Instant},
};

use kube::runtime::reflector::ObjectRef;

use crate::crd::{ChangeStreamLeader, ChangeStreamLeaderStatus};

/// One write per second. Costs are integers, so that their sum does not drift.
const WRITE: u64 = 1_000_000;

/// For this long after a lag had to be written, a tenth of the budget is kept free for more of them.
const LAG_SHARE_LASTS: Duration = Duration::from_secs(60);

type Key = ObjectRef<ChangeStreamLeader>;

pub(crate) struct Budget {
    limit: u64,
    /// The sum of `costs`.
    used: u64,
    costs: HashMap<Key, u64>,
    /// The sum for each namespace that has costs.
    by_namespace: HashMap<Option<String>, u64>,
    /// The budget that was left for lags, as of the last request to write one.
    spare: Option<(u64, Instant)>,
}

impl Budget {
    pub(crate) fn new(writes_per_second: u32) -> Self {
        Self {
            limit: u64::from(writes_per_second) * WRITE,
            used: 0,
            costs: HashMap::new(),
            by_namespace: HashMap::new(),
            spare: None,
        }
    }

    /// Counts the status that an object has, even beyond the limit.
    pub(crate) fn record(&mut self, object: &Key, status: Option<&ChangeStreamLeaderStatus>) {
        let (before, cost) = (self.costs.remove(object).unwrap_or(0), status.and_then(cost));
        let change = |sum: u64| sum - before + cost.unwrap_or(0);
        self.used = change(self.used);
        self.costs.extend(cost.map(|cost| (object.clone(), cost)));
        let own = change(self.by_namespace.remove(&object.namespace).unwrap_or(0));
        self.by_namespace
            .extend((own > 0).then(|| (object.namespace.clone(), own)));
    }

    /// Counts a status that is about to be written. If it does not fit, this removes its `expirationTime`.
    pub(crate) fn reserve(&mut self, object: &Key, status: &mut ChangeStreamLeaderStatus) {
        self.record(object, Some(status));
        let has_lags = self.spare.is_some_and(|(_, at)| at.elapsed() < LAG_SHARE_LASTS);
        let limit = self.limit - if has_lags { self.limit / 10 } else { 0 };
        let exceeds_share = |own: &u64| own.saturating_mul(self.by_namespace.len() as u64) > limit;
        if self.used > limit
            && self
                .by_namespace
                .get(&object.namespace)
                .is_some_and(exceeds_share)
        {
            status.expiration_time = None;
            self.record(object, None);
        }
        // A lag that can never be written again would soon be wrong.
        if let Some(work) = status.work.as_mut().filter(|_| self.limit == 0) {
            work.lag_seconds = None;
        }
    }

    /// Whether a status may be written now only for its lag. If so, this counts the write.
    pub(crate) fn take_lag(&mut self, now: Instant) -> bool {
        let per_second = self.limit.saturating_sub(self.used);
        let spare = self.spare.map_or(per_second, |(spare, at)| {
            let earned = u128::from(per_second) * now.duration_since(at).as_micros() / 1_000_000;
            spare.saturating_add(earned.try_into().unwrap_or(u64::MAX))
        });
        // A quiet time must not save up for a burst.
        let spare = spare.min(per_second.max(WRITE));
        let left = spare.checked_sub(WRITE);
        self.spare = Some((left.unwrap_or(spare), now));
        left.is_some()
    }
}

/// One write every two thirds of a TTL.
fn cost(status: &ChangeStreamLeaderStatus) -> Option<u64> {
    status.expiration_time.as_ref()?;
    let ttl = u64::try_from(status.lease_duration_seconds?).ok()?;
    Some((WRITE * 3 / 2).checked_div(ttl)?.max(1))
}

#[cfg(test)]
mod tests {
    use k8s_openapi::apimachinery::pkg::apis::meta::v1::Time;

    use super::*;

    /// Refreshes the statuses of a namespace, and returns how many have an `expirationTime`.
    fn refresh(budget: &mut Budget, namespace: &str, streams: usize) -> usize {
        let shown = (0..streams).filter(|stream| {
            let mut status = ChangeStreamLeaderStatus {
                expiration_time: Some(Time(jiff::Timestamp::UNIX_EPOCH)),
                lease_duration_seconds: Some(15),
                ..ChangeStreamLeaderStatus::default()
            };
            budget.reserve(
                &ObjectRef::new(&stream.to_string()).within(namespace),
                &mut status,
            );
            status.expiration_time.is_some()
        });
        shown.count()
    }

    #[test]
    fn a_namespace_that_has_taken_the_whole_budget_gives_others_their_share() {
        let mut budget = Budget::new(20);
        assert_eq!(refresh(&mut budget, "flood", 1000), 200);
        for _ in 0..2 {
            assert_eq!(refresh(&mut budget, "small", 5), 5);
            assert_eq!(refresh(&mut budget, "large", 1000), 66);
            assert_eq!(refresh(&mut budget, "flood", 1000), 129);
        }
    }

    #[test]
    fn lags_get_a_tenth_of_a_full_budget_and_never_exceed_it() {
        let mut budget = Budget::new(20);
        let refresh_all = |budget: &mut Budget| refresh(budget, "shop", 1000);
        assert_eq!(refresh_all(&mut budget), 200);
        let begun = Instant::now();
        assert!(!budget.take_lag(begun));
        assert_eq!(refresh_all(&mut budget), 180);
        let written = (1..=10_000).filter(|&ms| budget.take_lag(begun + Duration::from_millis(ms)));
        assert_eq!(written.count(), 20, "two in each of ten seconds");
    }
}
