//! Tests the Helm chart with helm, promtool and a real API server. Each module has one topic. `support` runs the programs, and `cases` has
//! the values to test with.
#![allow(clippy::unwrap_used, clippy::expect_used)]

mod alerts;
mod cases;
mod cluster;
mod dashboard;
mod docs;
mod flags;
mod flow;
mod fresh;
mod gitops;
mod installing;
mod ordinary;
mod others;
mod permissions;
mod pods;
mod refusals;
mod rendering;
mod server;
mod shape;
mod support;
mod values;
mod working;
