//! What the HTTP servers share: listening, probes, metrics and TLS.

pub(crate) mod host;
#[cfg(unix)]
pub(crate) mod listen;
mod probes;
mod secure;
mod server;

#[cfg(unix)]
pub(crate) use probes::serve_metrics_and_probes;
pub(crate) use probes::{STANDBYS_HELP, StandbysMetric, metrics, probes};
#[cfg(unix)]
pub(crate) use secure::bearer_token;
pub(crate) use secure::serve_securely;
pub(crate) use server::serve;

pub(crate) use crate::support::address::Address;
