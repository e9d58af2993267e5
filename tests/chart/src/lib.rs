//! Generates the JSON schema of the Helm chart `charts/leasewarden`. The tests of the chart are in `tests/`.
//!
//! No package registry that this repository builds from has a generator for `values.schema.json`, so this is a small one.

#![cfg_attr(test, allow(clippy::unwrap_used))]

mod lenient;
mod schema;

pub use schema::{Error as SchemaError, schema};
