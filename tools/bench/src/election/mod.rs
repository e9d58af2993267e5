//! `make bench ARGS=election`: measures leader election. In the same run, it measures other libraries and the API server alone, to compare.
//!
//! A part that does not work shows as a failed row, and the program fails at the end.

mod handover;
mod limit;
mod many;
mod metrics;
mod overload;
mod report;
mod requests;
mod rivals;
mod run;
mod side;
mod spread;
mod stage;

pub(crate) use limit::follow;
pub(crate) use rivals::{capacity, controller, stall};
use run::Comparison;
pub(crate) use run::{Options, RivalsOptions, run, run_rivals, run_spread};
