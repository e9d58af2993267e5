//! The page of `leasewarden dashboard`, in Chromium.

#![cfg(target_os = "linux")]
#![allow(clippy::unwrap_used, clippy::expect_used, clippy::pedantic, missing_docs)]

mod address;
mod causes;
mod page;
#[path = "../dashboard/support.rs"]
mod support;
