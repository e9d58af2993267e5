//! Says how the operator names and recognises the objects that it creates.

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
