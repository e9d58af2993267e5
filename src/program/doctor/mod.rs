//! `leasewarden doctor`: finds what would keep locks from working.

mod checks;
mod crash_takeover;
mod permissions;
mod records;
mod timing;

pub(super) use checks::run;
