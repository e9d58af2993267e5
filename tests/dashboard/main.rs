//! `leasewarden dashboard`, through the built program, on real stores and in a real browser.

#![cfg(target_os = "linux")]
#![allow(clippy::unwrap_used, clippy::expect_used, clippy::pedantic, missing_docs)]

mod guards;
mod in_chromium;
mod reading;
mod support;
