//! Follows a MongoDB change stream under a [`Leadership`](crate::Leadership), without losing an event.
//!
//! A [`Follower`] passes each event to your handler, in order. It keeps its position in MongoDB, in a *checkpoint* that a former leader
//! cannot move. The next leader continues there. The lock can be in any store.
//!
//! [The guide](https://github.com/leasewarden/leasewarden/blob/main/docs/change-streams.md) has a whole program, the format of the
//! checkpoint, and the limits.

mod checkpoint;
mod cursor;
mod error;
mod follower;

pub use error::{FollowError, HandlerError};
pub use follower::Follower;
