//! Tests the Helm chart with Helm and a real API server. Each module has one topic. `support` runs the programs, and `cases` has the values
//! to test with. The tests that need other programs are in `../monitoring`.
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
mod namespace_admin;
mod permissions;
mod pods;
mod queries;
mod refusals;
mod rendering;
mod server;
mod shape;
mod support;
mod values;
mod working;

mod long {
    mod crd;
    mod helm3;
    pub(crate) mod immutable;
    mod others;
    mod upgrades;
}
