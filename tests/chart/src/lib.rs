//! Generates the JSON schema of the Helm chart `charts/leasewarden`. The tests of the chart are in `tests/`.
//!
//! The chart's README promises what an empty value means, so `_values.tpl` must read that meaning from the schema, as `x-empty`.
//! helm-values-schema-json refuses keys of our own, and takes no `default` from the values. So this is a small generator.

#![cfg_attr(test, allow(clippy::unwrap_used))]

mod lenient;
mod schema;

pub use schema::{Error as SchemaError, schema};
