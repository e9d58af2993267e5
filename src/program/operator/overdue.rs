//! Finds the leaders that have become overdue, because a missed renewal causes no watch event.

use std::{collections::HashMap, time::Duration};

use super::{controller::Controller, limiter::OVERDUE_PER_SECOND, work_queue::Key};
use crate::{lock::random_below, program::observe::state::StreamState};

/// Enqueues the objects whose leaders have become overdue. Runs until dropped.
///
/// One scan of the cache each second is much cheaper than a requeue for each stream, which would reconcile all healthy streams
/// too. A requeue could also miss an overdue leader, because a renewal may arrive late.
pub(super) async fn enqueue_overdue(controller: &Controller) {
    loop {
        // Sleep for a random time. The controllers share the limit on `Overdue`, and otherwise the same one would always use it up first.
        tokio::time::sleep(Duration::from_millis(500) + random_below(Duration::from_secs(1))).await;
        let now = controller.context.connection.now();
        let leases = controller
            .leases
            .locks
            .state_filter(|lease| lease.lock.is_overdue(now));
        let unshown = leases
            .iter()
            .flat_map(|lease| controller.objects_of(&Key::of(&**lease)))
            .filter(|object| {
                object.status.holder_identity.is_some() && object.state != Some(StreamState::Overdue)
            });
        // Namespaces take turns, in a random order, so that objects whose writes keep failing cannot starve the others.
        let mut keys: Vec<_> = unshown.map(|object| Key::of(&*object)).collect();
        fastrand::shuffle(&mut keys);
        let mut turns = HashMap::new();
        keys.sort_by_cached_key(|key| {
            let turn = turns.entry(key.namespace.clone()).and_modify(|turn| *turn += 1);
            (*turn.or_insert(0), fastrand::u32(..))
        });
        for key in keys.into_iter().take(OVERDUE_PER_SECOND.into()) {
            controller.object_queue.add(key);
        }
    }
}
