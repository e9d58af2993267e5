//! Reads and changes the checkpoint of a change stream, for `leasewarden checkpoint`.
//!
//! `stored` says what the document means, `change` turns a request into an update and says what that loses, and `database` talks to
//! MongoDB. `docs/checkpoints.md` has the format.

mod change;
mod database;
mod stored;

pub(crate) use self::{
    change::Change,
    database::Checkpoints,
    stored::{Checkpoint, time_of},
};
