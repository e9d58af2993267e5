//! The `leasewarden` program: everything that needs the feature `cli`. The library never imports it.
//!
//! `cli` starts the subcommand. That has a folder of its name, or a file in `commands`. `ARCHITECTURE.md` says what each folder does.

mod admin;
mod checkpoint;
mod cli;
mod commands;
mod dashboard;
mod doctor;
mod http;
#[cfg(unix)]
mod label;
mod log;
#[cfg(all(target_os = "linux", target_env = "gnu", target_feature = "crt-static"))]
mod name_service;
mod observe;
mod operator;
mod options;
mod print;
mod process;
#[cfg(unix)]
mod readiness;
#[cfg(target_os = "linux")]
mod run;
#[cfg(unix)]
mod serve;
mod targets;
mod usage;

pub use cli::main;

use crate::support::text;
