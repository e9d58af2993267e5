//! Starts electors in processes of their own, pauses and kills them, and reads their output.
//!
//! These programs print the same kind of lines: `clientgo-elector` (client-go's leader election, in Go; `controlplane path
//! clientgo-elector` says where it is), `leasewarden-elector` (ours, in `tools/bench`), and those in `tools/rivals`. Each line has the
//! time at which it was printed, on a clock that all processes of a machine share ([`now`](crate::now)). [`overlaps`] finds two that led at once.

mod elector;
mod ours;
mod spans;

pub use elector::{Elector, Event, What};
pub use ours::{Ours, Term, Terms};
pub use spans::{Overlap, Span, overlaps};
