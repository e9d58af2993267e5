//! `leasewarden doctor`: finds what would keep locks from working, and work that fails.

mod checks;
mod crash_takeover;
mod permissions;
mod records;
mod timing;
mod work;

pub(super) use checks::run;
