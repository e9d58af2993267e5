//! Follows a MongoDB change stream under a [`Leadership`](crate::Leadership), without losing an event.
//!
//! A [`Follower`] passes each event to your handler, in order. It keeps its position in MongoDB, in a *checkpoint* that a former leader
//! cannot move. The next leader continues there. The lock can be in any store. If an event fails, a hook makes a [`Decision`], for
//! example to keep the event in [`DeadLetters`] and go on.
//!
//! [The guide](https://github.com/leasewarden/leasewarden/blob/main/docs/change-streams.md) has a whole program.

#![allow(
    clippy::result_large_err,
    reason = "a `FollowError` occurs at most once for each batch"
)]

mod advice;
mod checkpoint;
mod cursor;
mod dead_letters;
mod decode;
mod delivery;
mod error;
mod event;
mod failure;
mod fault;
mod follower;
mod handler;
mod namespace;
mod position;
mod reader;
mod source;
mod start;
mod streak;

#[allow(unused_imports, reason = "only the program uses them")]
pub(crate) use self::{
    checkpoint::{CHECKPOINTS, abort_transaction, origin},
    dead_letters::{DEAD_LETTERS, letters_after},
    namespace::Namespace,
    position::Position,
};
pub use dead_letters::DeadLetters;
pub use error::{FollowError, HandlerError};
pub use failure::{Decision, Failure};
pub use follower::Follower;
