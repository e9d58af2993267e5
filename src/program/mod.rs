//! The `leasewarden` program: everything that needs the feature `cli`. The library never imports it.
//!
//! `entry` starts the subcommand. `ARCHITECTURE.md` says what each folder does.

mod admin;
mod checkpoint;
mod cli;
mod dashboard;
mod doctor;
mod entry;
mod http;
#[cfg(unix)]
mod label;
mod log;
#[cfg(all(target_os = "linux", target_env = "gnu", target_feature = "crt-static"))]
mod name_service;
mod observe;
mod operator;
mod print;
mod process;
#[cfg(unix)]
mod readiness;
mod release;
#[cfg(target_os = "linux")]
mod run;
#[cfg(unix)]
mod serve;
mod targets;
mod usage;

pub use entry::main;

use crate::support::text;
