//! Says how the operator names and recognises the objects that it creates.

use kube::ResourceExt;

use crate::crd::ChangeStreamLeader;

/// The longest name of an object.
const NAME_MAX: usize = 253;

/// The label of objects that the operator created.
pub(crate) const DISCOVERED: (&str, &str) = ("leasewarden.dev/discovered", "true");

/// The operator adds this to the name of an object if another object already has the Lease's name.
pub(crate) const SUFFIX: &str = ".discovered";

/// Whether the operator created this object. Such an object has the label, or an empty `generateName` once `strip` has removed its labels.
/// A map with a single label would need half a kilobyte for each of thousands of objects. The API server never sends an empty name.
pub(crate) fn is_discovered(object: &ChangeStreamLeader) -> bool {
    let label = object.labels().get(DISCOVERED.0);
    label.is_some_and(|value| value == DISCOVERED.1) || object.metadata.generate_name.as_deref() == Some("")
}

/// The name of a discovered object if another object has the name of its Lease.
pub(crate) fn fallback_name(lease: &str) -> String {
    if lease.len() + SUFFIX.len() <= NAME_MAX {
        format!("{lease}{SUFFIX}")
    } else {
        // The start of the name, and a hash of all of it.
        crate::lease::lease_name(lease) + SUFFIX
    }
}
