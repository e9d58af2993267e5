//! Locks: the trait [`LockService`], its types, and implementations that need no server.
//!
//! * [`InMemoryLockService`] is for tests, also on paused time. [`ManualClock`] lets its locks expire.
//! * [`NoopLockService`] is for a program that runs as a single instance.
//! * [`LeaseLockService`](crate::LeaseLockService) keeps locks in Kubernetes.
//!
//! [`LeaderElector`](crate::LeaderElector) works with all of them, and renews their locks. You need the rest of this module only to write a
//! store of your own.
//!
//! The trait has the methods of `LockService` in FlowWarden, a Java library for change streams. [`flamingock`] adapts it to
//! `CommunityLockService` in Flamingock, another Java tool.

mod backend;
mod clock;
mod error;
pub mod flamingock;
mod holder;
mod last_error;
mod memory;
mod noop;
mod phase;
mod request;
mod service;
mod types;
mod work;

pub use backend::Notes;
pub(crate) use backend::{
    Backend, NOTE_LIFE, NOTE_MEMORY, REPLICAS_MAX, StoredNote, backend_of, lock_service,
};
pub(crate) use clock::random_below;
pub use clock::{Clock, ManualClock, Moment, SystemClock, TokioClock};
pub use error::{InvalidInput, LockError, NotHeld};
pub(crate) use error::{chain, chain_of};
pub(crate) use holder::{DECLARED, Holder, replica_name};
pub(crate) use last_error::LastError;
pub use memory::InMemoryLockService;
pub use noop::NoopLockService;
pub(crate) use phase::{Phase, Vacancy};
pub use request::{LockRequest, Operation};
pub(crate) use request::{granted, send};
pub use service::{Grant, LockService, LockState};
pub use types::{FencingToken, InstanceId, StreamName, Ttl};
pub(crate) use work::{Message, Outcome, Skips, WorkProblem, WorkRecord, WorkReport};
