//! `make bench ARGS=crash`: the time from a leader's crash until the next one works.

#![allow(clippy::unwrap_used)]

#[path = "../e2e/holders.rs"]
mod holders;
#[path = "../e2e/replicas.rs"]
mod replicas;
#[allow(dead_code, reason = "the tests use the rest")]
#[path = "../e2e/support.rs"]
mod support;

mod defaults;
mod operator;

fn setting(name: &str, default: &str) -> String {
    std::env::var(name).unwrap_or_else(|_| default.to_owned())
}
