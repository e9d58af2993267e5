//! Wrong usage that clap does not find. It has an exit code of its own, so that nobody takes it for an outage.

use std::fmt::Display;

use crate::lease::ConnectError;

/// An option, or its variable, has a value that cannot work. The text says what to write.
#[derive(Debug, thiserror::Error)]
#[error("{0}")]
struct UsageError(String);

pub(crate) fn usage(problem: impl Display) -> anyhow::Error {
    UsageError(problem.to_string()).into()
}

pub(crate) fn is_usage(error: &anyhow::Error) -> bool {
    error.is::<UsageError>()
        || matches!(
            error.downcast_ref(),
            Some(ConnectError::Namespace(_) | ConnectError::Prefix(_) | ConnectError::PrefixWithExactName(_))
        )
}
