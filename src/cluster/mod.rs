//! Finds the cluster that kubectl would use.
//!
//! [`LeaseLockService::connect`](crate::LeaseLockService::connect) does this for you. Call [`config`] or [`config_from`] if you need more options.

// | file | what it does |
// |---|---|
// | `kubeconfig` | chooses the cluster: `config` |
// | `credentials`, `plugin`, `oidc` | get credentials, and replace them before they expire |
// | `identity` | turns them into a header and a client certificate |
// | `route`, `tcp` | connect to the API server, through a proxy if there is one |
// | `buffered` | sends the first HTTP/2 frames in one write |
// | `pool` | chooses the connection for each request, and replaces one whose server is broken |
// | `client` | sends requests |
//
// kube does most of the work. Comments say where we deviate from kube to behave like kubectl.

mod buffered;
mod client;
mod credentials;
mod error;
mod identity;
mod kubeconfig;
mod login;
mod oidc;
mod plugin;
mod pool;
mod route;
mod tcp;

pub(crate) use client::{client, clients};
pub use error::ClusterError;
pub(crate) use error::{advice_for, rejected_credentials};
pub use kubeconfig::{config, config_from};
pub(crate) use kubeconfig::{find, log_in};
#[cfg(test)]
pub(crate) use pool::Pool;
pub(crate) use pool::ReplyTimeout;
#[cfg(feature = "redis")]
pub(crate) use route::choose_tls_provider;
