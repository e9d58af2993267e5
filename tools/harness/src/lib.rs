//! What all tests and benchmarks share.
//!
//! | to | use |
//! |---|---|
//! | wait for a condition | [`eventually`], which gives up after [`LIMIT`] |
//! | allow for a timeout that no setting can lengthen | [`Standstill`], [`notice_standstill`], [`resend_after_standstill`] |
//! | make a command that ignores the developer's settings | [`command()`], [`leasewarden()`], [`kubectl`], and [`built`] for our other programs |
//! | run the test itself in a second process | [`this_test`], [`other_test`] |
//! | run a command to its end | [`output`] |
//! | run it in the background | [`Process`] |
//! | get an empty store of any kind, with commands and lock services for it | [`Store`] |
//! | read and edit the Leases of a test | [`Namespace`] |
//! | compete for a stream in the process of the test | [`Replica`], and [`log`] for the library's log |
//! | configure, stop or break a server | [`Redis`], [`Mongo`], [`SecuredMongo`], [`Postgres`], [`Chromium`] |
//! | compare with the previous release | [`Release`] |
//! | send an HTTP request | [`http`] |
//! | do these things in code that is not async | [`blocking`] |
//! | compare electors that run in processes of their own | [`electors`] |
//!
//! ```no_run
//! # use leasewarden_harness::*;
//! # async fn test() {
//! let store = Store::redis().await;
//! let mut run = Process::start(&mut store.command(&["run", "orders", "--", "sh", "-c", "echo leading; exec sleep 600"]));
//! run.prints("leading").await;
//! output(&mut store.command(&["status"])).await.assert(0, "orders");
//! run.signal(Signal::TERM);
//! assert_eq!(run.code().await, Some(143));
//! # }
//! ```
//!
//! Whatever a value has started ends when the value is dropped. A function panics if it fails, unless it returns a `Result`.

#![allow(clippy::unwrap_used, clippy::expect_used, clippy::missing_panics_doc)]

pub mod blocking;
mod command;
mod containers;
pub mod electors;
pub mod http;
pub mod log;
mod machine;
mod namespace;
mod process;
mod release;
mod replica;
mod servers;
mod standstill;
mod store;
mod wait;

pub use rustix::process::{Pid, Signal};

pub use self::{
    command::{Output, built, command, kubectl, leasewarden, other_test, output, output_within, this_test},
    containers::Containers,
    machine::{free_port, is_alive, is_stopped, now, require},
    namespace::{Namespace, install_crd},
    process::Process,
    release::{Release, assert_announced},
    replica::{Replica, Standby},
    servers::{Chromium, Mongo, Mongod, Postgres, Redis, SecuredMongo},
    standstill::{Standstill, notice_standstill, resend_after_standstill},
    store::Store,
    wait::{LIMIT, Outcome, eventually, eventually_within, happens_within, within},
};
