//! `make bench ARGS=clients`: a plain lock through each client of `serve`, beside two bare requests from the same language, and beside the
//! library that its users would pick. A row that does not work shows as failed, and the command fails after the other rows.

mod program;
mod run;
mod turns;

pub(crate) use run::{Options, run};
