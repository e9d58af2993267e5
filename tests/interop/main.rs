//! Leasewarden beside other libraries and languages. These tests need Go, Java, Python or another build, so `make test` leaves them out.

#![cfg(target_os = "linux")]
#![allow(
    unreachable_pub,
    clippy::unwrap_used,
    clippy::expect_used,
    clippy::pedantic,
    missing_docs
)]

mod flowwarden;
mod follower;
mod gunicorn;
mod migration_guide;

mod nightly {
    mod client_go;
    mod rivals;
}
