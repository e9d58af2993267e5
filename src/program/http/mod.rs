//! What the HTTP servers share: listening, probes, metrics and TLS.

mod address;
mod auth;
pub(crate) mod host;
#[cfg(unix)]
pub(crate) mod listen;
mod probes;
mod server;
mod standbys;
mod tls;

pub(crate) use address::Address;
#[cfg(unix)]
pub(crate) use auth::bearer_token;
pub(crate) use probes::{metrics, probes};
pub(crate) use server::{serve, serve_securely};
pub(crate) use standbys::{STANDBYS_HELP, StandbysMetric};
