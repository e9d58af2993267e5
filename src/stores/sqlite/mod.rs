//! Locks in a SQLite file.
//!
//! The [`service`] puts each call into the [`queue`]. There, the [`contender`] decides it, and changes the [`table`].

mod contender;
pub(crate) mod file;
mod holders;
mod notes;
mod process_file;
mod queue;
mod service;
pub(crate) mod table;

pub use self::service::SqliteLockService;
