//! Why a lock service cannot be set up.

use crate::cluster::ClusterError;

/// Why a [`LeaseLockService`](super::LeaseLockService) could not be set up. The text says what to do.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum ConnectError {
    /// There is no cluster, or its certificates, proxy or credentials cannot be used.
    #[error(transparent)]
    Cluster(#[from] ClusterError),
    /// The namespace cannot exist.
    #[error(
        "{0:?} cannot be a namespace: use 1 to 63 of the characters a-z, 0-9 and -, with a letter or digit at both ends"
    )]
    Namespace(String),
    /// The name prefix cannot be used.
    #[error(
        "the name prefix {0:?} is not a DNS label: use 1 to 63 of the characters a-z, 0-9 and -, with a letter or digit at both ends"
    )]
    Prefix(String),
    /// Both this name prefix and exact names were asked for.
    #[error(
        "the name prefix {0:?} cannot be combined with an exact name. Remove the prefix, and give the stream the whole name of its Lease"
    )]
    PrefixWithExactName(String),
}
