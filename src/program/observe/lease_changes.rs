//! Reports the streams whose leadership changes, either through an update of the [`LeaseCache`] or because time passes.

use std::{collections::HashSet, pin::pin, time::Duration};

use futures_util::StreamExt;
use kube::runtime::{reflector::ObjectRef, watcher::Config};
use tokio::time::interval;

use super::{
    kubernetes::LeaseReader,
    lease::ObservedLease,
    lease_cache::{LeaseCache, LeaseEvent},
    stream::{ObservedStream, Selection},
    watch::Recovery,
};
use crate::LockError;

const POLL_INTERVAL: Duration = Duration::from_millis(500);

pub(super) async fn watch<E>(
    leases: &LeaseReader,
    selection: &Selection,
    mut known: Vec<ObservedStream>,
    mut report: impl AsyncFnMut(Result<Vec<ObservedStream>, LockError>) -> Result<(), E>,
) -> Result<(), E> {
    let params = leases.list_params(selection);
    let config = Config {
        label_selector: params.label_selector,
        field_selector: params.field_selector,
        ..Config::default()
    };
    let cache = LeaseCache::new();
    let mut events = pin!(cache.watch(leases.api(selection.all_namespaces), config, Recovery::List));
    let mut ticks = interval(POLL_INTERVAL);
    let mut is_listed = false;
    loop {
        tokio::select! {
            Some(event) = events.next() => match event {
                // Report a list at once, because the watch that follows it may fail.
                Ok(LeaseEvent::Listed) => is_listed = true,
                Ok(_) => continue,
                Err(error) => {
                    // Report no changes until the next list. The cache is stale, so locks would wrongly seem to expire.
                    is_listed = false;
                    report(Err(error)).await?;
                    continue;
                }
            },
            // Also check on a timer, because no event is sent when a lock expires.
            _ = ticks.tick(), if is_listed => {}
        }
        report(Ok(changes(leases, &cache, &mut known, selection))).await?;
        // Restart the timer. With many streams, finding the changes takes a while, and back-to-back ticks would starve the events.
        ticks.reset();
    }
}

/// Brings `known` up to date, and returns what has changed.
fn changes(
    leases: &LeaseReader,
    cache: &LeaseCache,
    known: &mut Vec<ObservedStream>,
    selection: &Selection,
) -> Vec<ObservedStream> {
    let (mut changed, renewals) = (Vec::new(), selection.renewals);
    known.retain_mut(|stream| {
        let before = news(stream, renewals);
        stream.observe_lease(cache.locks.get(&lease_ref(stream)), leases.now());
        if news(stream, renewals) != before {
            changed.push(stream.clone());
        }
        stream.exists()
    });
    let names: HashSet<_> = known.iter().map(lease_ref).collect();
    let new = cache
        .locks
        .state()
        .into_iter()
        .filter(|lease| selection.shows(lease) && !names.contains(&ObjectRef::from_obj(&**lease)));
    for stream in new.filter_map(|lease| leases.stream(lease, leases.now())) {
        changed.push(stream.clone());
        known.push(stream);
    }
    changed
}

/// The values to compare. A stream is reported when any of them changes.
fn news(stream: &ObservedStream, renewals: bool) -> impl PartialEq + use<> {
    let conditions = stream.details.as_ref().map(|details| {
        let has_skips = stream.recent_skips(details.observed_at).is_some();
        (details.conditions.clone(), has_skips)
    });
    let lease = stream.lease().map(|lease| {
        (
            lease.duration,
            lease.transitions.filter(|_| stream.leader().is_none()),
            lease.lock.expiry.filter(|_| renewals),
        )
    });
    let lag = stream.work.as_ref().and_then(|work| work.lag_s);
    (
        stream.timeline.clone(),
        conditions,
        lease,
        lag.filter(|_| renewals),
    )
}

fn lease_ref(stream: &ObservedStream) -> ObjectRef<ObservedLease> {
    ObjectRef::new(stream.lease_name().unwrap_or_default()).within(stream.namespace().unwrap_or_default())
}
