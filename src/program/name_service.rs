//! Keeps a static binary from loading the modules in the host's `nsswitch.conf`. They are built for the host's glibc, and crash with ours.

#![allow(unsafe_code)]

use std::ffi::{c_char, c_int};

unsafe extern "C" {
    /// From glibc's `nss.h`.
    fn __nss_configure_lookup(database: *const c_char, services: *const c_char) -> c_int;
}

/// Uses only the services that are built into glibc 2.34 and later. Call it before the first thread starts.
pub(super) fn use_builtin() {
    // Configure `passwd` too, because the home folder is looked up there if HOME is not set.
    for (database, services) in [(c"hosts", c"files dns"), (c"passwd", c"files")] {
        // SAFETY: both strings end with a zero and live forever, and no other thread looks up a name yet.
        if unsafe { __nss_configure_lookup(database.as_ptr(), services.as_ptr()) } != 0 {
            super::print::note(
                "cannot override /etc/nsswitch.conf. If a name lookup crashes, build leasewarden with cargo",
            );
        }
    }
}
