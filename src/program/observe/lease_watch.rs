//! Watches Leases, and reports each change of leadership.

use std::{
    collections::HashSet,
    pin::pin,
    time::{Duration, Instant},
};

use futures_util::StreamExt;
use kube::runtime::{
    reflector::{ObjectRef, Store, store::store},
    watcher::{self, Event, watcher},
};
use tokio::time::{interval, sleep};

use super::{
    leases::{Leases, explain},
    observed::ObservedLease,
    row::{LeaseDetails, Row, Selection},
};
use crate::{LockError, support::backoff::backoff};

/// How often to look for changes.
const POLL_INTERVAL: Duration = Duration::from_millis(500);
/// A watch is renewed after this many seconds, so that a dead connection is noticed.
const WATCH_SECONDS: u32 = 30;
/// The pauses before a failed watch starts again.
const FIRST_PAUSE: Duration = Duration::from_secs(1);
const LONGEST_PAUSE: Duration = Duration::from_secs(30);

pub(super) async fn watch<E>(
    leases: &Leases,
    selection: &Selection,
    listed: Vec<Row>,
    mut report: impl AsyncFnMut(Result<Vec<Row>, LockError>) -> Result<(), E>,
) -> Result<(), E> {
    let mut known = listed.into_iter().filter_map(|row| Some(*row.details?)).collect();
    let params = leases.list_params(selection);
    let config = watcher::Config {
        label_selector: params.label_selector,
        field_selector: params.field_selector,
        ..watcher::Config::default().timeout(WATCH_SECONDS)
    };
    let (cache, mut writer) = store::<ObservedLease>();
    let api = leases.api(selection.all_namespaces);
    let mut events = pin!(watcher(api.clone(), config.clone()));
    let (mut failures, mut begun) = (0, Instant::now());
    let mut look = interval(POLL_INTERVAL);
    let mut is_listed = false;
    loop {
        tokio::select! {
            Some(event) = events.next() => match event {
                Ok(mut event) => {
                    if let Event::Apply(lease) = &mut event
                        && let Some(earlier) = cache.get(&ObjectRef::from_obj(lease))
                    {
                        lease.follow(&earlier, true);
                    }
                    writer.apply_watcher_event(&event);
                    // Report a list at once, because the watch that follows it may fail.
                    if !matches!(event, Event::InitDone) {
                        continue;
                    }
                    is_listed = true;
                }
                Err(error) => {
                    report(Err(problem(error))).await?;
                    failures = if begun.elapsed() > LONGEST_PAUSE { 1 } else { failures + 1 };
                    sleep(backoff(FIRST_PAUSE, LONGEST_PAUSE, failures)).await;
                    // kube would resume at the same resourceVersion, which may fail for ever. Until the new list is there, locks
                    // would only seem to expire.
                    events.set(watcher(api.clone(), config.clone()));
                    (is_listed, begun) = (false, Instant::now());
                    continue;
                }
            },
            // Not only after an event, because there is none when a lock expires.
            _ = look.tick(), if is_listed => {}
        }
        report(Ok(changes(leases, &cache, &mut known, selection.renewals))).await?;
        // With many streams, that takes a while. The events need their turn.
        look.reset();
    }
}

fn problem(error: watcher::Error) -> LockError {
    use watcher::Error::{InitialListFailed, WatchFailed, WatchStartFailed};
    match error {
        InitialListFailed(error) | WatchStartFailed(error) | WatchFailed(error) => explain(error),
        error => LockError::Unknown(error.to_string()),
    }
}

/// Brings `known` up to date, and returns what has changed.
fn changes(
    leases: &Leases,
    cache: &Store<ObservedLease>,
    known: &mut Vec<LeaseDetails>,
    renewals: bool,
) -> Vec<Row> {
    let mut changed = Vec::new();
    let expiry = |details: &LeaseDetails| details.lease.as_ref().filter(|_| renewals)?.expiry;
    known.retain_mut(|details| {
        let before = expiry(details);
        if details.update(cache.get(&details.lease_ref()), leases.now()) || expiry(details) != before {
            changed.push(Row::of_lease(details.clone()));
        }
        details.lease.is_some()
    });
    let names: HashSet<_> = known.iter().map(LeaseDetails::lease_ref).collect();
    let new = cache
        .state()
        .into_iter()
        .filter(|lease| !names.contains(&ObjectRef::from_obj(&**lease)));
    for details in new.filter_map(|lease| leases.details(lease, leases.now())) {
        changed.push(Row::of_lease(details.clone()));
        known.push(details);
    }
    changed
}
