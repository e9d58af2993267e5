//! Tests of the library and the program on a real API server, which `leasewarden-controlplane` starts once for all tests. Each
//! test has a namespace of its own. A few tests start a control plane of their own, and say why.

#![allow(
    unreachable_pub,
    clippy::unwrap_used,
    clippy::expect_used,
    clippy::pedantic,
    missing_docs
)]

mod clock;
mod support;

#[cfg(feature = "cli")]
mod cluster;
#[cfg(feature = "cli")]
mod command_line;
mod controller;
mod election;
#[cfg(feature = "cli")]
mod environment;
mod exit;
mod giving_up;
mod kubectl_edits;
mod leader_service;
mod lease_contract;
mod lease_expiry;
mod lease_faults;
mod lease_foreign;
mod lease_input;
mod lease_lock;
mod lease_permissions;
mod lease_watch;
#[cfg(feature = "cli")]
mod operator;
#[cfg(all(feature = "cli", target_os = "linux"))]
mod readiness;
mod refusals;
#[cfg(all(feature = "cli", target_os = "linux"))]
mod run;
mod scenarios;
#[cfg(all(feature = "cli", unix))]
mod serve;
mod sharded_controller;
mod work;

mod long {
    mod lease_overload;
}
