//! Notices when a leader becomes overdue. No event tells of that, because its Lease stays the same.
//!
//! One pass over the cached Leases each second is much cheaper than a timer for each stream, which would reconcile all healthy ones too.

use std::{convert::Infallible, time::Duration};

use kube::ResourceExt;
use tokio::time::sleep;

use super::scope::Scope;

const INTERVAL: Duration = Duration::from_secs(1);

/// Runs until dropped.
pub(crate) async fn watch(scope: &Scope) -> Infallible {
    let mut last = scope.operator.connection.now();
    loop {
        sleep(INTERVAL).await;
        let now = scope.operator.connection.now();
        for lease in scope.leases.locks.state() {
            if lease.lock.overdue_at().is_some_and(|at| last < at && at <= now) {
                for object in scope.objects_of(&lease.namespace().unwrap_or_default(), &lease.name_any()) {
                    scope.reconcile_object(&object);
                }
            }
        }
        last = now;
    }
}
