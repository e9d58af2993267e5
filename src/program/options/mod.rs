//! The options that several subcommands share.

#![allow(clippy::doc_markdown, rustdoc::bare_urls)] // --help prints these comments

pub(crate) mod config;
pub(crate) mod inherit;
pub(crate) mod store;
