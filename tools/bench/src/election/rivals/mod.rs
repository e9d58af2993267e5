//! Leasewarden beside the other libraries: all get the same faults and the same load.
//!
//! A measurement that does not work for one library fails only the cells of that library. `compare` chooses the rows, `table` holds
//! the figures, and `plot` draws them. `trade_off` does both for two of the rows, at several TTLs. `controller` is a benchmark of its own, with `recovery`,
//! and so are `capacity` and `stall`, which share `throttle` and `leaders`.

pub(crate) mod capacity;
mod compare;
pub(crate) mod controller;
mod cost;
mod crash;
mod handover;
mod hang;
mod leaders;
mod outage;
mod pairs;
mod plot;
mod recovery;
pub(crate) mod stall;
mod table;
mod throttle;
mod trade_off;

pub(crate) use compare::compare;
pub(crate) use plot::plot;
pub(crate) use table::Table;
pub(crate) use trade_off::TradeOff;
