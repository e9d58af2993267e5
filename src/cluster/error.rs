//! Errors that show no secrets.

use std::error::Error;

use crate::lock::chain_of;

/// Why the cluster cannot be reached with this kubeconfig and environment. The text says what to do.
#[derive(Debug, thiserror::Error)]
#[error("{0}")]
pub struct ClusterError(pub(super) String);

pub(super) fn causes(error: &dyn Error) -> String {
    chain_of(error, first_line)
}

/// Keeps only the first line, because the rest of a parser's error quotes the kubeconfig, which has secrets.
pub(super) fn first_line(error: &dyn Error) -> String {
    error.to_string().lines().next().unwrap_or_default().to_owned()
}

/// The text for a 401. It has nothing of the server's reply, so a probe may show it.
pub(crate) fn rejected_credentials() -> String {
    format!(
        "the API server rejected this program's credentials (401){}",
        advice_for(401)
    )
}

/// Returns advice to append to the API server's message. For a 401, that message is only "Unauthorized".
pub(crate) fn advice_for(code: u16) -> &'static str {
    if code == 401 && super::kubeconfig::is_in_a_pod() {
        ". If this Pod's service account was deleted and created again, replace the Pod, because a restarted container keeps the old token"
    } else {
        ""
    }
}
