//! The stop signals and the shutdown timeout of `run_until_shutdown`. On Unix, the binary uses the same signal listener.

use std::{io, time::Duration};

/// The default and minimum timeout of a shutdown. It fits into a Pod's default grace period of 30 s.
const SHUTDOWN_TIMEOUT: Duration = Duration::from_secs(25);

/// Installs the signal handlers immediately, and returns a future that completes on SIGTERM or Ctrl-C, with the signal's Unix name.
pub(crate) fn stop_signal() -> io::Result<impl Future<Output = &'static str>> {
    #[cfg(unix)]
    let (mut terminate, mut interrupt) = {
        use tokio::signal::unix::{SignalKind, signal};
        (signal(SignalKind::terminate())?, signal(SignalKind::interrupt())?)
    };
    // Windows stops a container with `CTRL_SHUTDOWN_EVENT`.
    #[cfg(windows)]
    let (mut terminate, mut interrupt) = {
        use tokio::signal::windows::{ctrl_c, ctrl_shutdown};
        (ctrl_shutdown()?, ctrl_c()?)
    };
    Ok(async move {
        tokio::select! {
            _ = terminate.recv() => "SIGTERM",
            _ = interrupt.recv() => "SIGINT",
        }
    })
}

/// The timeout of a shutdown. It is at least an eighth longer than `drain_timeout`, because work is dropped after nine tenths of the timeout.
pub(in crate::election) fn shutdown_limit(drain_timeout: Option<Duration>) -> Duration {
    let drain = drain_timeout.unwrap_or_default();
    drain.saturating_add(drain / 8).max(SHUTDOWN_TIMEOUT)
}
