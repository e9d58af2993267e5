//! The checks for Redis, MongoDB and a file. Each store adds checks of its own settings.

use std::{sync::Arc, time::SystemTime};

use super::{
    timing::{clock_difference, latency, long_hold, unreachable},
    unknown, work,
};
use crate::{
    LockError, StreamName, Ttl,
    lock::{Holder, backend_of},
    program::{
        admin::{
            Admin,
            Finding::{self, Fix, Hint},
        },
        observe::{ObservedStream, Reader, Selection, lease::LONGEST_TTL},
    },
};

const UNREACHABLE: &str = "Check that the store runs, and that this machine can reach the address in --store";

pub(super) async fn check(store: Arc<dyn Admin>, only: Option<&StreamName>, ttl: Ttl) -> Vec<Finding> {
    let now = match store.now().await {
        Ok(now) => now,
        // Skip the other checks, because each further request would wait for the same time-out.
        Err(error @ LockError::Unknown(_)) => return vec![Fix(unreachable(&error, UNREACHABLE))],
        Err(error) => {
            let problem = error.to_string();
            let mut others = store.check().await;
            // If the connection is refused, each check fails with the same error.
            others.retain(|other| !matches!(other, Fix(text) | Hint(text) if text.contains(&problem)));
            return [Fix(problem)].into_iter().chain(others).collect();
        }
    };
    let mut findings = Vec::new();
    if let Some(difference) = now.try_into().ok().and_then(clock_difference) {
        findings.push(Hint(format!(
            "the clock of this machine is {difference} that of the store. That matters only to instances of FlowWarden, which use their \
             own clocks. Synchronize the clock, for example with chrony"
        )));
    }
    let request = async || store.now().await.map(drop);
    findings.push(latency("the store", UNREACHABLE, ttl, request).await);
    findings.extend(store.check().await);
    let selection = Selection {
        stream: only.cloned(),
        ..Selection::default()
    };
    let reader = Reader::Records(Arc::clone(&store));
    let mut streams = reader.list(&selection).await.unwrap_or_else(|error| {
        findings.push(Hint(format!("cannot check the locks: {error}")));
        Vec::new()
    });
    findings.extend(streams.iter().filter_map(|stream| stuck(stream, now)));
    if work::wait_for_takeovers(&streams, reader.now().await).await {
        streams = reader.list(&selection).await.unwrap_or(streams);
    }
    if let Some(only) = only.filter(|_| streams.iter().any(|stream| !stream.exists())) {
        findings.push(without_record(&*store, only).await);
    }
    let now = reader.now().await;
    findings.extend(
        streams
            .iter()
            .filter_map(|stream| work::check(stream, only.is_some(), now)),
    );
    findings
}

fn stuck(stream: &ObservedStream, now: SystemTime) -> Option<Finding> {
    let (name, holder) = (&stream.name, stream.holder()?);
    let left = SystemTime::from(stream.expires_at?).duration_since(now).ok()?;
    let remedy = "free it with `leasewarden release --force`";
    let blocks = || long_hold(holder, &format!("the lock of {name}"), left, remedy);
    let is_hold = stream.work.as_ref().is_some_and(|work| work.minimum_hold);
    let pause = Holder::of(holder).explain_pause(name).map(Hint);
    pause.or_else(|| (left > LONGEST_TTL && !is_hold).then(blocks))
}

/// The finding for a stream without a record. These stores delete a released lock, so only the name of its stream may be left.
async fn without_record(store: &dyn Admin, stream: &StreamName) -> Finding {
    let between_runs = Hint(format!(
        "nobody leads {stream}. That is normal between the runs of a job. Otherwise, check whether its replicas run"
    ));
    if store.unused().is_none()
        && let Some(backend) = store.locks().ok().and_then(|locks| backend_of(&*locks))
        && matches!(backend.has_stream(stream).await, Ok(true))
    {
        return between_runs;
    }
    // A typo needs all names. They also help a user who lacks the rights for the request above.
    match store.names().await {
        Ok(names) if names.contains(stream) => between_runs,
        Ok(names) => {
            let problem = format!("there is no stream {:?} in this store", stream.as_str());
            unknown::hint(&problem, stream, names.iter().map(StreamName::as_str))
        }
        Err(error) => Hint(format!(
            "nobody leads {stream}, and its name cannot be checked: {error}"
        )),
    }
}
