//! Tests the chart and the image on a real node. The tests run one after the other on the same node, and each has its own namespaces.

#![allow(clippy::unwrap_used, clippy::expect_used)]

mod holders;
mod replicas;
mod second;
mod support;

mod attacks;
mod failing;
mod follower;
mod getting_started;
mod installing;
mod leader_service;
mod leading;
mod migrations;
mod namespaced;
mod policy;
mod programs;
mod readme;
mod replacing;
mod restarts;
mod rollouts;
mod shipping;
mod spreading;
mod takeover;
