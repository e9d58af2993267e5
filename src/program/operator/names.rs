//! Says how the operator names and recognises the objects that it creates.

use k8s_openapi::apimachinery::pkg::apis::meta::v1::OwnerReference;
use kube::ResourceExt;

use crate::crd::ChangeStreamLeader;
pub(crate) use crate::program::observe::resource::{DISCOVERED, MANAGED_BY, has_label, is_discovered};

/// The longest name of an object.
pub(crate) const NAME_MAX: usize = 253;

/// The operator adds this to the name of an object if another object already has the Lease's name.
pub(crate) const SUFFIX: &str = ".discovered";

/// The name of a discovered object if another object has the name of its Lease.
pub(crate) fn fallback_name(lease: &str) -> String {
    if lease.len() + SUFFIX.len() <= NAME_MAX {
        format!("{lease}{SUFFIX}")
    } else {
        // The start of the name, and a hash of all of it.
        crate::lease::lease_name(lease) + SUFFIX
    }
}

/// Whether this is a person's object that still looks like the operator's.
pub(crate) fn is_adoption_pending(object: &ChangeStreamLeader) -> bool {
    // Removing the label by hand adopts an object too. But a person may also let a Lease own an object on purpose.
    let is_owned = has_label(object, MANAGED_BY) && object.owner_references().iter().any(is_lease);
    !is_discovered(object) && (has_label(object, DISCOVERED) || is_owned)
}

pub(crate) fn is_lease(owner: &OwnerReference) -> bool {
    owner.kind == "Lease"
}
