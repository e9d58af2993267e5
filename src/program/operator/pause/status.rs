//! Explains in a status why a Lease does not agree with `spec.paused`.

use jiff::Timestamp;

use super::{needed_step, pause_of, permission, refusal};
use crate::{
    crd::READY,
    lock::is_declared_pause,
    program::{
        observe::{
            conditions::{Condition, Reason},
            lease::ObservedLease,
            resource::reason,
        },
        operator::{
            cached_object::CachedObject,
            controller::Controller,
            opt_in::{self, Permission, REVIEWS_FAIL},
            work_queue::Key,
        },
    },
    support::mutex::lock,
};

/// The condition `Ready` while the Lease differs from `spec.paused`. It is false, so that Helm and Flux wait. The column WHY of
/// `kubectl get` shows its message too.
pub(crate) fn condition(
    controller: &Controller,
    object: &CachedObject,
    lease: Option<&ObservedLease>,
    now: Timestamp,
) -> Option<Condition> {
    let (reason, why) = obstacle(controller, object, lease, now)?;
    let difference = match object.spec.paused {
        Some(_) => "spec.paused is not in effect.",
        None => "The pause goes on without spec.paused.",
    };
    Some(Condition::new(reason, format!("{difference} {why}"), now))
}

/// Why the Lease differs from `spec.paused`, if it does.
fn obstacle(
    controller: &Controller,
    object: &CachedObject,
    lease: Option<&ObservedLease>,
    now: Timestamp,
) -> Option<(Reason, String)> {
    let holder = lease.and_then(|lease| pause_of(lease, now));
    let is_wanted = object.spec.paused.is_some();
    if lease.is_some_and(|lease| !lease.may_lock(&object.spec.stream_name)) {
        let text =
            "Delete this object, and create it again with a leaseName and a streamName that belong together.";
        return is_wanted.then(|| (Reason::LeaseConflict, text.to_owned()));
    }
    if !is_wanted && !holder.is_some_and(is_declared_pause) {
        return None;
    }
    let key = &object.lease();
    if let Some(why) = lease.and_then(|lease| refusal(controller, lease)) {
        return Some((Reason::RequestRefused, why.to_owned()));
    }
    if needed_step(controller, key).is_some()
        && let Some(missing) = missing_permission(controller, object, key)
    {
        return Some(missing);
    }
    match lock(&controller.pauses.problems).get(key) {
        Some((reason, why)) => Some((*reason, format!("The operator keeps trying: {why}"))),
        None if is_wanted && holder.is_none() => Some((
            Reason::Pausing,
            "The operator is pausing the stream. Work may still run.".to_owned(),
        )),
        None => None,
    }
}

/// Why the operator may not take the step that this object's Lease needs, if it may not.
fn missing_permission(controller: &Controller, object: &CachedObject, key: &Key) -> Option<(Reason, String)> {
    // Keep a stored denial until the first access review ends, so that a restart of the operator does not change the status.
    let was_denied = reason(&object.status, READY) == Some(Reason::PauseNotEnabled);
    Some(match permission(controller, key) {
        Permission::Granted => return None,
        Permission::Unknown => (Reason::RequestRefused, REVIEWS_FAIL.to_owned()),
        Permission::Pending if !was_denied => (
            Reason::Pausing,
            "The operator is checking its permissions.".to_owned(),
        ),
        Permission::Pending | Permission::Denied => {
            let advice = opt_in::how_to_enable(controller, &key.namespace, "operator.pause.namespaces");
            let text = format!("The operator neither starts nor ends pauses in this namespace. {advice}");
            (Reason::PauseNotEnabled, text)
        }
    })
}
