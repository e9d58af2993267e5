//! Reads and changes the checkpoint of a change stream, for `leasewarden checkpoint`.
//!
//! `command` has the arguments, and prints the result. `stored` says what the document means, `change` turns a request into an
//! update and says what that loses, `letters` sums up the dead letters, and `database` talks to MongoDB.
//! `docs/checkpoints.md` has the format.

mod change;
mod command;
mod database;
mod letters;
mod stored;

pub(super) use command::{Args, run};
