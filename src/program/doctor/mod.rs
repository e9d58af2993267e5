//! `leasewarden doctor`: finds what would keep locks from working, and work that fails.

mod args;
mod checks;
mod conditions;
mod leases;
mod permissions;
mod records;
mod timing;
mod unknown;
mod work;

pub(super) use args::Args;
pub(super) use checks::run;
