//! `leasewarden run`: runs a command only while this process leads a stream.
//!
//! Two processes watch over the command. This one holds the lock. A second one, the [`supervisor`], starts the command and knows until
//! when the lock is valid. If either is killed or stopped, the other ends the command in time.

mod args;
mod command;
pub(super) mod exit;
mod label;
mod metrics;
mod probe;
mod processes;
mod progress;
mod signals;
mod spawn;
mod standby;
mod start;
pub(super) mod supervisor;
mod terminal;

pub(super) use args::{Args, Supervise};
pub(super) use start::run;
