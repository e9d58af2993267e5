//! `leasewarden dashboard`, through the built program, on real stores. `tests/browser` has the tests of its page.

#![cfg(target_os = "linux")]
#![allow(clippy::unwrap_used, clippy::expect_used, clippy::pedantic, missing_docs)]

mod guards;
mod reading;
mod support;

mod kubernetes {
    mod work;
}

mod long {
    mod endings;
}
