//! The promises of `docs/guarantees.md`. Most tests ask the latest release and this version the same, and check that nothing of
//! the first answer is missing in the second. `tests/stores/versions.rs` lets both compete for a lock.

#![allow(clippy::unwrap_used, clippy::expect_used, clippy::pedantic, missing_docs)]

mod chart;
mod clients;
mod command_line;
mod facts;
mod http;
mod released;
mod rust;
mod stored;
mod support;
