//! What the HTTP servers share: listening, probes, metrics and TLS.

mod auth;
pub(crate) mod host;
#[cfg(unix)]
pub(crate) mod listen;
mod probes;
mod server;
mod standbys;
mod tls;

#[cfg(unix)]
pub(crate) use auth::bearer_token;
#[cfg(unix)]
pub(crate) use probes::serve_metrics_and_probes;
pub(crate) use probes::{metrics, probes};
pub(crate) use server::{serve, serve_securely};
pub(crate) use standbys::{STANDBYS_HELP, StandbysMetric};

pub(crate) use crate::support::address::Address;
