//! The bodies of our writes.
//!
//! Each body is the Lease as it was read, with as few changes as possible. It has the `resourceVersion`, so that the write fails
//! if the Lease has changed. It has the `uid`, because otherwise a PUT to a deleted Lease would create it again.

use std::time::{Duration, SystemTime};

use super::{
    instance::InstanceState,
    time,
    wire::{Lease, Term},
};
use crate::lock::{FencingToken, Grant, Holder, LockError, Moment, StreamName, Ttl, WorkRecord};

/// A PUT that acquires, renews or releases.
#[derive(Debug, Clone)]
pub(crate) struct Write {
    pub(crate) body: Lease,
    pub(crate) ttl: Ttl,
    /// The grant, once the write is confirmed. `None` for a release, or if the instance has lost or released the lock since.
    pub(crate) grant: Option<Grant>,
    /// If the write is confirmed after this moment, it grants nothing.
    pub(crate) confirm_by: Moment,
}

/// A Lease without a holder. It is created first and then acquired, so that each acquisition names a resourceVersion.
pub(crate) fn free(name: &str, namespace: &str, stream: &StreamName, wall: SystemTime) -> Lease {
    let mut lease = Lease::default();
    name.clone_into(&mut lease.metadata.name);
    lease.metadata.namespace = Some(namespace.to_owned());
    lease.metadata.annotations.stream = Some(stream.to_string());
    lease.spec.renew_time = time::micro_time(wall);
    vacate(&mut lease);
    lease.label();
    lease
}

/// Makes the spec that of a free Lease, as client-go writes it, so that a program can go back to another library.
/// kube-leader-election cannot use a Lease that lacks one of these fields or `renewTime`. The Rust libraries wait for the duration
/// even if the holder is empty, and the API server refuses 0.
fn vacate(lease: &mut Lease) {
    lease.spec.holder_identity = Some(String::new());
    lease.spec.lease_duration_seconds = Some(1);
    lease.spec.lease_transitions = Some(lease.transitions());
}

/// Makes `own` the holder, with a new token.
///
/// # Errors
/// If the stored token is unusable. The error says how to repair it.
pub(crate) fn acquisition(
    lease: &Lease,
    stream: &StreamName,
    now: Moment,
    wall: SystemTime,
    own: &InstanceState,
) -> Result<Write, LockError> {
    let grant = Grant::new(now, own.ttl, Some(next_token(lease, own)?));
    let mut body = with_new_renew_time(lease, wall, own, MICROSECOND);
    // Set the stream's annotation, which is missing if another tool created the Lease.
    body.metadata.annotations.stream = Some(stream.to_string());
    body.spec.acquire_time = time::micro_time(wall);
    let transitions = lease.transitions().saturating_add(1);
    body.spec.lease_transitions = Some(transitions.clamp(0, i64::from(i32::MAX)));
    Ok(with_holder(body, own, grant, first_work(lease, wall, own)))
}

/// Renews the lock. The holder keeps its token, so the write must be confirmed before the `current` grant ends.
pub(crate) fn renewal(
    lease: &Lease,
    now: Moment,
    wall: SystemTime,
    own: &InstanceState,
    current: &Grant,
) -> Write {
    // Advance `renewTime` to a later whole second, because client-go notices no smaller change. With a TTL below 3 s, renewals are too
    // frequent for that.
    let whole_seconds = own.ttl.as_duration() >= Duration::from_secs(3);
    let body = with_new_renew_time(lease, wall, own, if whole_seconds { SECOND } else { MICROSECOND });
    let grant = Grant::new(now, own.ttl, current.token);
    let mut write = with_holder(body, own, grant, next_work(lease, wall, own));
    write.confirm_by = write.confirm_by.min(current.valid_until);
    write
}

/// Frees the Lease. It is not deleted, because the next fencing token must exceed the stored one. The spec looks the same as after
/// client-go has cleared another instance's `holderIdentity`, so only `term` marks this as a release.
pub(crate) fn release(lease: &Lease, wall: SystemTime, own: &InstanceState) -> Write {
    let mut body = with_new_renew_time(lease, wall, own, MICROSECOND);
    vacate(&mut body);
    set_term(&mut body, own, true, next_work(lease, wall, own));
    Write {
        body,
        ttl: own.ttl,
        grant: None,
        confirm_by: Moment::NEVER,
    }
}

/// Builds the release for a holder whose `container` has ended. `None` if the holder runs in another container. The holder's name is not
/// compared, because a restarted container may use it again.
///
/// `crash` says why the container has ended. Without it, the work is recorded as stopped.
pub(crate) fn release_after_crash(
    lease: &Lease,
    container: &str,
    crash: Option<&str>,
    wall: SystemTime,
) -> Option<Lease> {
    if lease.container() != Some(container) {
        return None;
    }
    let term = lease.term()?;
    let holder = InstanceState::new(crate::InstanceId::new(&term.holder).ok()?, term.writer.clone());
    let mut body = release(lease, wall, &holder).body;
    let term = body.metadata.annotations.term.as_mut()?;
    term.crash = crash.map(Into::into);
    match (&mut term.work, crash) {
        (Some(work), Some(reason)) => work.fail(&format!("crashed: {reason}")),
        (Some(work), None) => work.stop(),
        (None, _) => {}
    }
    Some(body)
}

/// Records the work as failed, in a release that is written on behalf of a dead holder.
pub(crate) fn fail_work(release: &mut Lease, why: &str) {
    let term = release.metadata.annotations.term.as_mut();
    if let Some(work) = term.and_then(|term| term.work.as_mut()) {
        work.fail(why);
    }
}

fn first_work(lease: &Lease, wall: SystemTime, own: &InstanceState) -> Option<WorkRecord> {
    let work = WorkRecord::begin(
        lease.work(),
        lease.holder_who_may_act(),
        own.id.as_str(),
        own.report.as_ref(),
    );
    Some(with_finish_time(work?, lease, wall))
}

fn next_work(lease: &Lease, wall: SystemTime, own: &InstanceState) -> Option<WorkRecord> {
    // Start a new record if the Lease does not name this instance: a release may follow an acquisition that was never applied.
    if lease.holder_who_may_act() != Some(own.id.as_str()) {
        return first_work(lease, wall, own);
    }
    let work = WorkRecord::next(lease.work(), own.report.as_ref());
    Some(with_finish_time(work?, lease, wall))
}

/// Notes the time if `work` counts a finished run that `lease` lacks, and otherwise carries the last such time over.
fn with_finish_time(work: WorkRecord, lease: &Lease, wall: SystemTime) -> WorkRecord {
    let finished_at = if work.finished > lease.work().map_or(0, |last| last.finished) {
        Some(time::whole_seconds(wall))
    } else {
        lease.finished_at()
    };
    WorkRecord { finished_at, ..work }
}

fn with_holder(mut body: Lease, own: &InstanceState, grant: Grant, work: Option<WorkRecord>) -> Write {
    body.spec.holder_identity = Some(own.id.to_string());
    body.spec.lease_duration_seconds = Some(i64::from(own.ttl.lease_duration_seconds()));
    // Somebody may have raised the stored token by hand, after a restore from a backup. Keep it, so that the next one is higher.
    let stored = body.token().ok().flatten();
    let annotations = &mut body.metadata.annotations;
    // A pause writes no `ttl-ms`. Standbys wait for that TTL even after the Lease is deleted, and a pause may last for decades.
    let is_pause = Holder::of(own.id.as_str()).is_pause();
    annotations.ttl_ms = (!is_pause).then(|| own.ttl.as_millis().to_string());
    if let Some(token) = grant.token.max(stored) {
        annotations.fencing_token = Some(token.to_string());
    }
    set_term(&mut body, own, false, work);
    Write {
        body,
        ttl: own.ttl,
        confirm_by: grant.valid_until,
        grant: Some(grant),
    }
}

/// The Lease with a new, unique `renewTime`, which later shows whether this write was applied. It also makes each PUT a change, because
/// the API server ignores a PUT that changes nothing.
fn with_new_renew_time(lease: &Lease, wall: SystemTime, own: &InstanceState, step: Duration) -> Lease {
    let mut body = lease.clone();
    let sent = own
        .unconfirmed
        .as_ref()
        .and_then(|write| write.body.spec.renew_time.as_deref());
    let earlier = [lease.spec.renew_time.as_deref(), sent];
    body.spec.renew_time = Some(next_renew_time(wall, earlier, step));
    body.label();
    body
}

fn set_term(body: &mut Lease, own: &InstanceState, released: bool, work: Option<WorkRecord>) {
    body.metadata.annotations.term = Some(Term {
        writer: own.writer.clone(),
        holder: own.id.to_string(),
        transitions: body.transitions(),
        released,
        container: if released { None } else { own.container.clone() },
        crash: own
            .report
            .as_ref()
            .and_then(|report| report.crash)
            .map(Into::into),
        work: work.map(Box::new),
    });
}

/// The token of the next acquisition: the resourceVersion of `lease`, or more if the stored token is not lower.
fn next_token(lease: &Lease, own: &InstanceState) -> Result<FencingToken, LockError> {
    let stored = lease.token().map_err(|text| {
        lease.unusable(&format!(
            "its annotation leasewarden.dev/fencing-token is {text:?}, which is not a usable token. Set it to the highest token \
             that your database has seen"
        ))
    })?;
    let stored = stored.max(own.last_twin_token);
    let version = lease.version();
    i64::try_from(version)
        .ok()
        .map(|version| version.max(stored.map_or(0, FencingToken::get) + 1))
        .and_then(FencingToken::new)
        .ok_or_else(|| lease.unusable(&format!("its resourceVersion {version} cannot be a token")))
}

const MICROSECOND: Duration = Duration::from_micros(1);
const SECOND: Duration = Duration::from_secs(1);

/// A `renewTime` that is later than each of `earlier`, even if the wall clock stands still or goes back. If `step` is a second, it
/// differs in whole seconds too.
fn next_renew_time(wall: SystemTime, earlier: [Option<&str>; 2], step: Duration) -> String {
    let mut next = wall;
    let mut after = None;
    for before in earlier.into_iter().flatten().filter_map(time::parse) {
        let later = if step == SECOND {
            time::whole_seconds(next) > time::whole_seconds(before)
        } else {
            next >= before + step
        };
        after = after.max(before.checked_add(step));
        if !later {
            next = before.checked_add(step).unwrap_or(wall);
        }
    }
    // After the year 9999, no later time can be written. Then any different text will do.
    time::micro_time(next)
        .or_else(|| after.and_then(time::micro_time))
        .or_else(|| time::micro_time(wall))
        .unwrap_or_else(|| "1970-01-01T00:00:00.000000Z".to_owned())
}

#[cfg(test)]
mod tests;
