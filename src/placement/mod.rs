//! Placement: spreads streams over replicas, and transfers and pauses them.
//!
//! A replica that spreads writes a *note*: which streams it leads, and for which it stands by. To get a stream, it adds a *claim*. Notes only
//! decide when a leader stops, and when a standby tries. The lock alone decides who leads, so a false note can never cause two leaders.
//!
//! | file | what it does |
//! |---|---|
//! | `note` | a note and its text |
//! | `view` | **decides who is next in line for a stream, and which streams should move**, without I/O |
//! | `claims` | **decides when a replica claims, and when it gives up**, without I/O |
//! | `board` | reads and writes notes |
//! | `state` | **decides when a standby tries, and when a leader stops**, without I/O |
//! | `replica` | the interface that the election uses |
//! | `exchange` | the task that reads the notes and writes this replica's own |
//! | `commands` | `transfer`, `pause`, `resume` and `standbys` |
//!
//! `docs/dev/placement.md` has the main rules and their reasons.

mod board;
mod claims;
pub(crate) mod commands;
mod exchange;
mod note;
mod replica;
mod state;
#[cfg(test)]
mod tests;
mod view;

pub(crate) use self::{board::live_notes, note::Note, view::View};
pub(crate) use replica::{Replica, Seat};
