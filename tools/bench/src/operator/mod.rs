//! `make bench ARGS=operator`: how soon a status shows a change of leadership, and what the operator costs.
//!
//! The operator runs in a process of its own, on a real API server. This program holds the Leases and watches the statuses.

mod bare;
mod footprint;
mod foreign;
mod latency;
mod opt_in;
mod pods;
mod run;
mod stage;
mod takeover;

use run::Error;
pub(crate) use run::{Options, run};
