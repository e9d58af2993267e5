//! The subcommands that only read or ask, and then print the answer. Each file has the arguments and the code of one. The larger
//! subcommands have folders beside this one.

#![allow(clippy::doc_markdown)] // --help prints these comments

pub(super) mod completion;
pub(super) mod control;
pub(super) mod crd;
pub(super) mod history;
pub(super) mod release;
pub(super) mod selftest;
pub(super) mod status;
mod table;
pub(super) mod verify;
pub(super) mod wait;
pub(super) mod who;
