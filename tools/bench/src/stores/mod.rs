//! `make bench ARGS=stores`: the speed of each store, the cost of many streams, and the memory of `status`. A part that does not work shows as
//! a failed row, and the command fails after the other parts.

pub(crate) mod beside;
pub(crate) mod dashboard;
mod many;
mod run;
mod speed;
mod status;
pub(crate) mod store;

pub(crate) use run::{Options, run};
