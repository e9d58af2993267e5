//! The packages in `clients/`, installed as their users install them, and what they rely on in `leasewarden serve`.

#![cfg(target_os = "linux")]
#![allow(clippy::unwrap_used, clippy::expect_used, clippy::pedantic, missing_docs)]

mod alembic;
mod cancellation;
mod client;
mod conformance;
mod copied;
mod follower;
mod guides;
mod jobs;
mod languages;
mod losses;
mod migrations;
mod mistakes;
mod promises;
mod protocol;
mod rust_examples;
mod scripted;
mod server;
mod slots;
mod table;
mod work;

mod nightly {
    mod django;
    mod group;
    mod recipes;
}
