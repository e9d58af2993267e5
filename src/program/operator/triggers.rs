//! Enqueues objects after two changes that no watch reports: a leader becomes overdue, or an administrator upgrades the CRD.

use std::{collections::HashMap, time::Duration};

use kube::api::PostParams;
use tokio::time::{Instant, timeout};

use super::{
    context::write_params,
    controller::Controller,
    limiter::OVERDUE_PER_SECOND,
    plan::{is_overdue, lacks_expiry},
    reconcile::write_status,
    work_queue::Key,
};
use crate::{crd::ChangeStreamLeaderStatus, lock::random_below, program::observe::work::State};

/// Enqueues the objects whose leaders have become overdue. A missed renewal causes no watch event. Runs until dropped.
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
            .state_filter(|lease| is_overdue(lease, now));
        let unshown = leases
            .iter()
            .flat_map(|lease| controller.objects_of(&Key::of(&**lease)))
            .filter(|object| object.status.holder_identity.is_some() && object.state != Some(State::Overdue));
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

/// Enqueues the objects that lack `status.expires` as soon as the CRD has that field, because their next requeue may be hours
/// away. Until then, this probes the CRD with dry runs. Runs until dropped.
pub(super) async fn backfill_expires(controller: &Controller) {
    let probe = &controller.context.crd_probe;
    let mut has_expires = probe.subscribe();
    let unfilled = || {
        controller
            .objects
            .state_filter(|object| lacks_expiry(&object.status))
    };
    loop {
        // The time and the object are random, so that a namespace or an object whose writes fail does not get every dry run.
        let _ = timeout(random_below(Duration::from_secs(4)), has_expires.changed()).await;
        while *has_expires.borrow_and_update() {
            for object in unfilled() {
                controller.object_queue.resync(Key::of(&*object));
            }
            let _ = has_expires.changed().await;
        }
        if let Some(object) = fastrand::choice(unfilled())
            && probe.admit(Instant::now())
        {
            let status = ChangeStreamLeaderStatus {
                expires: Some("never".to_owned()),
                ..object.status.clone()
            };
            let dry_run = PostParams {
                dry_run: true,
                ..write_params()
            };
            // The client logs a refusal, and the next dry run is the retry.
            let _ = write_status(controller, &object, &status, dry_run).await;
        }
    }
}
