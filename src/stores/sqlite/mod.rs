//! Locks in a SQLite file.
//!
//! The [`service`] puts each call into the [`queue`]. There, the [`contender`] decides it, and changes the [`table`].

#[cfg(feature = "cli")]
mod admin;
mod contender;
mod file;
mod holders;
mod notes;
mod process_lock;
mod queue;
mod service;
mod table;

pub use self::service::SqliteLockService;
