//! Checks the streams on Kubernetes: locks that would block them for days if their holders have crashed, and work that is in trouble.

use std::sync::Arc;

use futures_util::{StreamExt, TryStreamExt, stream};
use jiff::Timestamp;
use kube::{ResourceExt, api::ListParams};

use super::{conditions, timing::long_hold, unknown, work};
use crate::{
    StreamName,
    lease::protocol::wire::{Component, LABEL_SELECTOR},
    lock::{Holder, Phase},
    program::{
        admin::Finding::{self, Hint},
        observe::{LeaseReader, ObservedStream, explain, get_if_exists, lease::ObservedLease},
    },
};

/// Checks the Leases with these names, or else all. `only` is the stream that the user has named.
pub(super) async fn check(
    streams: &LeaseReader,
    names: &[String],
    only: Option<&StreamName>,
) -> Vec<Finding> {
    let mut leases = read(streams, names).await;
    if let Ok(first) = &leases
        && work::wait_for_takeovers(&rows(streams, first), streams.now()).await
    {
        leases = read(streams, names).await;
    }
    let leases = match leases {
        Ok(leases) => leases,
        Err(error) => return vec![Hint(format!("cannot check the locks: {}", explain(error)))],
    };
    let (mut rows, now) = (rows(streams, &leases), streams.now());
    if let Some(only) = only {
        let name = streams.lease_name(only);
        if leases.is_empty() {
            rows.push(streams.named(only, None));
        }
        // Ignore an error here. The check of the operator reports why the ChangeStreamLeaders cannot be read.
        let declared = streams.declared(false, Some(only)).await.unwrap_or_default();
        if let [row] = &mut rows[..] {
            row.is_declared = declared
                .iter()
                .any(|declared| declared.lease_name() == Some(name.as_str()));
            if !row.is_declared
                && let Err(problem) = streams.require(row).await
            {
                // Ignore an error here, because a Role that names its Leases does not allow listing them.
                let others = read(streams, &[]).await.unwrap_or_default();
                let others = others.iter().filter(|lease| !lease.is_hidden);
                return vec![unknown::hint(
                    &problem.to_string(),
                    only,
                    others.map(ObservedLease::stream),
                )];
            }
        }
    }
    let of_crash_takeover = conditions::crash_takeover(streams, &leases).await;
    let of_pauses = conditions::pauses(streams, only).await;
    leases
        .iter()
        .filter_map(|lease| stuck(lease, now))
        .chain(leases.iter().filter_map(unlisted))
        .chain(
            rows.iter()
                .filter_map(|row| work::check(row, only.is_some(), now)),
        )
        .chain(of_crash_takeover)
        .chain(of_pauses)
        .collect()
}

async fn read(streams: &LeaseReader, names: &[String]) -> kube::Result<Vec<ObservedLease>> {
    let api = streams.api::<ObservedLease>(false);
    if names.is_empty() {
        return Ok(api
            .list(&ListParams::default().labels(LABEL_SELECTOR))
            .await?
            .items);
    }
    stream::iter(names)
        .map(Ok)
        .try_filter_map(|name| get_if_exists(&api, name))
        .try_collect()
        .await
}

fn rows(streams: &LeaseReader, leases: &[ObservedLease]) -> Vec<ObservedStream> {
    let now = streams.now();
    let row = |lease: &ObservedLease| streams.stream(Arc::new(lease.clone()), now);
    leases.iter().filter_map(row).collect()
}

/// Such a Lease works as a lock, so nothing else shows why its stream is missing from the lists.
fn unlisted(lease: &ObservedLease) -> Option<Finding> {
    (lease.component == Component::Foreign && lease.foreign.is_none()).then(|| {
        Hint(format!(
            "the Lease {} has its own label app.kubernetes.io/component, so lists and the operator omit its stream. Remove that label \
             from your chart",
            lease.name_any()
        ))
    })
}

fn stuck(lease: &ObservedLease, now: Timestamp) -> Option<Finding> {
    let holder = &lease.lock.term.as_ref()?.holder;
    if let Phase::Paused { .. } = lease.lock.phase(now) {
        return Holder::of(holder).explain_pause(lease.stream()).map(Hint);
    }
    let left = lease.blocked_until?.duration_since(now).unsigned_abs();
    let (name, namespace) = (lease.name_any(), lease.namespace()?);
    let remedy = format!("run `kubectl delete lease {name} -n {namespace}`, and restart the standbys");
    lease
        .is_blocked(now)
        .then(|| long_hold(holder, &format!("the Lease {name}"), left, &remedy))
}
