//! The arguments of each subcommand, one file for each, and how results are printed. A subcommand that only reads or asks, and then
//! prints the answer, runs in its file too.
//!
//! Exit codes: 0 for success, 1 for a failure (the last line on standard error says why), 2 for wrong usage. Subcommands that answer
//! a question return 0 for yes, 1 for no, and 2 if there is no answer, as grep does. `run` has others, because it also returns those
//! of its command.

// --help prints these comments, and backticks and brackets would make its text harder to read.
#![allow(clippy::doc_markdown, rustdoc::bare_urls)]

pub(crate) mod checkpoint;
pub(crate) mod completion;
pub(crate) mod config;
pub(crate) mod control;
pub(crate) mod crd;
pub(crate) mod dashboard;
pub(crate) mod doctor;
mod help;
pub(crate) mod history;
pub(crate) mod inherit;
pub(crate) mod operator;
mod output;
pub(crate) mod parser;
pub(crate) mod reference;
pub(crate) mod release;
#[cfg(target_os = "linux")]
pub(crate) mod run;
pub(crate) mod selftest;
#[cfg(unix)]
pub(crate) mod serve;
pub(crate) mod status;
pub(crate) mod store;
mod table;
pub(crate) mod values;
pub(crate) mod verify;
pub(crate) mod wait;
pub(crate) mod who;
