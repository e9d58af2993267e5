//! Locks in Redis or Valkey.
//!
//! Each lock has two hashes. The first one has FlowWarden's format, so that its instances and ours see each other's locks. The second one
//! has our own fields, such as the fencing token and the report on the work. One script (`lock.lua`) reads and changes both.

mod cached;
pub(crate) mod connection;
mod error;
pub(crate) mod keys;
mod link;
mod notes;
mod pool;
mod service;
mod topology;
pub(crate) mod url;
pub(crate) mod work;

pub use self::service::RedisLockService;
