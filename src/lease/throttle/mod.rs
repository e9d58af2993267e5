//! Decides when a call may begin, and never who leads. `admission` limits renewals with `window`, and acquisitions with `overload`.
//! `race` lets a standby back off before it competes for a free lock.

pub(super) mod admission;
pub(super) mod overload;
pub(super) mod race;
mod window;
