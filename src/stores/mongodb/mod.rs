//! Locks in MongoDB.
//!
//! The locks are in FlowWarden's collection, `_fw_locks`, so that its instances and ours see each other's locks. We add the field
//! `leasewarden`, which FlowWarden ignores. A release deletes the record, so we keep the last fencing token of each stream in a collection
//! of our own, too.

mod admission;
mod connection;
pub(crate) mod error;
mod notes;
mod pool;
pub(crate) mod record;
mod service;
mod standbys;
mod url;
pub(crate) mod work;

pub use self::service::MongoLockService;
