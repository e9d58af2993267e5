//! Tests what a newcomer runs first: `make demo`, and the examples of the README.

#![allow(clippy::unwrap_used)]

mod machine;
mod readme;
mod story;
