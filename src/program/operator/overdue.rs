//! Notices when a leader becomes overdue, and limits how many statuses begin to show that.
//!
//! No event tells of it, because the Lease stays the same. One pass over the cached Leases each second is much cheaper than a timer for
//! each stream, which would reconcile all healthy ones too.
//!
//! An overloaded API server makes thousands of leaders overdue at once. Each would cost a read, a write, and another write after its next
//! renewal, and so keep the server overloaded.

use std::{convert::Infallible, time::Duration};

use kube::ResourceExt;
use tokio::time::sleep;

use super::{scope::Scope, turns::Turns};
use crate::{
    crd::ChangeStreamLeaderStatus,
    program::observe::{resource, work::State},
};

const INTERVAL: Duration = Duration::from_secs(1);
/// How many statuses may begin to show an overdue leader in each [`INTERVAL`].
const TURNS: usize = 10;

/// The turns to begin to show an overdue leader, for all namespaces. If there is none left, [`watch`] asks again.
pub(crate) fn turns() -> Turns {
    Turns::new(TURNS, INTERVAL)
}

pub(crate) fn is_shown(status: &ChangeStreamLeaderStatus) -> bool {
    resource::state(status) == Some(State::Overdue)
}

/// Runs until dropped.
///
/// Each pass compares the Leases with their statuses anew. Waiting for the moment at which a leader becomes overdue would miss some,
/// because a reply may set our idea of the server's time back by up to a second, and because a renewal may arrive late.
pub(crate) async fn watch(scope: &Scope) -> Infallible {
    loop {
        sleep(INTERVAL).await;
        let now = scope.operator.connection.now();
        let leases = scope.leases.locks.state();
        let unshown = leases
            .iter()
            .filter(|lease| lease.lock.overdue_at().is_some_and(|at| at <= now))
            .filter(|lease| !lease.lock.has_expired(now))
            .flat_map(|lease| scope.objects_of(&lease.namespace().unwrap_or_default(), &lease.name_any()))
            .filter(|object| {
                let status = object.status.as_ref();
                status.is_some_and(|status| status.holder_identity.is_some() && !is_shown(status))
            });
        for object in unshown.take(TURNS) {
            scope.reconcile_object(&object);
        }
    }
}
