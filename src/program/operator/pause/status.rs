//! Explains in a status why a Lease does not agree with `spec.paused`.

use jiff::Timestamp;

use super::{needed_step, pause_of, permission, refusal};
use crate::{
    crd::READY,
    lock::Holder,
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
    if !is_wanted && !holder.is_some_and(|holder| Holder::of(holder).is_declared_pause()) {
        return None;
    }
    let key = &object.lease();
    if let Some(why) = lease.and_then(|lease| refusal(controller, lease)) {
        return Some((Reason::RequestRefused, why.to_owned()));
    }
    // Keep a stored denial until the first access review ends, so that a restart of the operator does not change the status.
    let was_denied = reason(&object.status, READY) == Some(Reason::PauseNotEnabled);
    let (reason, why) = match needed_step(controller, key).map(|_| permission(controller, key)) {
        Some(Permission::Unknown) => (Reason::RequestRefused, REVIEWS_FAIL),
        Some(Permission::Pending) if !was_denied => {
            (Reason::Pausing, "The operator is checking its permissions.")
        }
        Some(Permission::Pending | Permission::Denied) => {
            let advice = opt_in::how_to_enable(controller, &key.namespace, "operator.pause.namespaces");
            let text = format!("The operator neither starts nor ends pauses in this namespace. {advice}");
            return Some((Reason::PauseNotEnabled, text));
        }
        _ if let Some((reason, why)) = lock(&controller.pauses.problems).get(key) => {
            return Some((*reason, format!("The operator keeps trying: {why}")));
        }
        _ if is_wanted && holder.is_none() => (
            Reason::Pausing,
            "The operator is pausing the stream. Work may still run.",
        ),
        _ => return None,
    };
    Some((reason, why.to_owned()))
}
