//! Small tools that the library and the program share. None of them decides anything about a lock.

pub(crate) mod address;
pub(crate) mod backoff;
pub(crate) mod certificate;
pub(crate) mod container;
pub(crate) mod last_logged;
pub(crate) mod log;
pub(crate) mod mutex;
pub(crate) mod probe_server;
pub(crate) mod process_lock;
pub(crate) mod request_log;
pub(crate) mod retry_after;
pub(crate) mod runtime;
#[cfg(feature = "mongodb")]
pub(crate) mod shell;
pub(crate) mod telemetry;
pub(crate) mod text;
