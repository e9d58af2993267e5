//! The lock's protocol, without I/O and without clocks. Start reading in `known`. `model` runs this code through every schedule.

pub(super) mod evidence;
pub(super) mod instance;
pub(super) mod known;
#[cfg(test)]
mod model;
pub(super) mod read;
pub(crate) mod time;
pub(crate) mod wire;
pub(super) mod write;
