//! Limits how many statuses show an `expirationTime`, because each one has to be written again before that time passes.
//!
//! All namespaces share one budget. It follows the statuses that the watches report, so a replica that takes over knows it already.

use std::collections::HashMap;

use kube::runtime::reflector::ObjectRef;

use crate::crd::{ChangeStreamLeader, ChangeStreamLeaderStatus};

/// One write per second. Costs are integers, so that their sum does not drift.
const WRITE: u64 = 1_000_000;

type Key = ObjectRef<ChangeStreamLeader>;

pub(crate) struct Budget {
    limit: u64,
    /// The sum of `costs`.
    used: u64,
    costs: HashMap<Key, u64>,
}

impl Budget {
    pub(crate) fn new(writes_per_second: u32) -> Self {
        Self {
            limit: u64::from(writes_per_second) * WRITE,
            used: 0,
            costs: HashMap::new(),
        }
    }

    /// Counts the status that an object has, even beyond the limit.
    pub(crate) fn record(&mut self, object: &Key, status: Option<&ChangeStreamLeaderStatus>) {
        self.used -= self.costs.remove(object).unwrap_or(0);
        if let Some(cost) = status.and_then(cost) {
            self.used += cost;
            self.costs.insert(object.clone(), cost);
        }
    }

    /// Counts a status that is about to be written. If it does not fit, this removes its `expirationTime`.
    pub(crate) fn reserve(&mut self, object: &Key, status: &mut ChangeStreamLeaderStatus) {
        self.record(object, Some(status));
        if self.used > self.limit {
            status.expiration_time = None;
            self.record(object, None);
        }
    }
}

/// One write every two thirds of a TTL.
fn cost(status: &ChangeStreamLeaderStatus) -> Option<u64> {
    status.expiration_time.as_ref()?;
    let ttl = u64::try_from(status.lease_duration_seconds?).ok()?;
    Some((WRITE * 3 / 2).checked_div(ttl)?.max(1))
}
