//! The targets of this library's `tracing` events. They are part of the interface: `docs/observability.md` lists them, together with
//! the fields, and a test compares it with what is logged.

pub(crate) const ELECTION: &str = "leasewarden::election";
pub(crate) const LOCK: &str = "leasewarden::lock";
pub(crate) const LEASE: &str = "leasewarden::lease";
#[cfg(feature = "mongodb")]
pub(crate) const CHANGE_STREAM: &str = "leasewarden::change_stream";
