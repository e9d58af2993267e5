//! The chart's tests that need more than Helm and an API server: Prometheus, promtool, helm-docs, or Go to download the CRDs of the Prometheus operator.
#![allow(clippy::unwrap_used, clippy::expect_used)]

#[path = "../chart/cases.rs"]
mod cases;
mod operator;
mod prometheus;
mod promtool;
#[path = "../chart/queries.rs"]
mod queries;
mod readme;
mod releases;
mod replay;
mod replicas;
mod runbooks;
mod server;
mod situations;
mod skips;
mod stacks;
#[path = "../chart/support.rs"]
#[allow(dead_code, reason = "the target `chart` uses the rest")]
mod support;
mod work;
