//! The debug log of requests, and of the waits before them. It shows why a free lock is not taken.
//!
//! The log never contains a header, the body of a request, or a URL, because those may have secrets.

use std::fmt::Display;

use tokio::time::Instant;
use tracing::level_filters::LevelFilter;

use super::{
    log::log,
    telemetry::{LEASE, LOCK},
};

/// Whether anybody may want debug events. If not, they are not worth waking the logging thread.
///
/// `tracing::enabled!` cannot tell, because our own thread hides the subscriber (`runtime.rs`). Without any subscriber, events go to the `log` crate.
pub(crate) fn is_enabled() -> bool {
    LevelFilter::current() >= LevelFilter::DEBUG || log::max_level() >= log::Level::Debug
}

/// Logs why the next request for the lock of `stream` is not sent yet.
pub(crate) fn log_wait(stream: &impl Display, cause: impl Display) {
    if is_enabled() {
        log!(debug, target: LOCK, %stream, "waiting, because {cause}");
    }
}

#[derive(Clone, Copy)]
pub(crate) enum Subject {
    /// A call of a lock service.
    Stream,
    /// One of the requests that such a call sends to the API server.
    Lease,
}

/// Waits for the `answer` to a request, and logs it.
pub(crate) async fn logged<T, E: Display>(
    subject: Subject,
    name: &str,
    operation: &str,
    answer: impl Future<Output = Result<T, E>>,
) -> Result<T, E> {
    let log = RequestLog::begin(subject, name, operation);
    let answer = answer.await;
    match &answer {
        Ok(_) => log.end("ok"),
        Err(error) => log.end(error),
    }
    answer
}

/// Logs a request on drop, so that a request is logged even if its caller cancels it.
pub(crate) struct RequestLog<'a> {
    subject: Subject,
    name: &'a str,
    operation: &'a str,
    /// `None` if nobody wants debug events.
    began: Option<Instant>,
    result: Option<String>,
}

impl<'a> RequestLog<'a> {
    pub(crate) fn begin(subject: Subject, name: &'a str, operation: &'a str) -> Self {
        Self {
            subject,
            name,
            operation,
            began: is_enabled().then(Instant::now),
            result: None,
        }
    }

    pub(crate) fn end(mut self, result: impl Display) {
        self.result = self.began.is_some().then(|| result.to_string());
    }
}

impl Drop for RequestLog<'_> {
    fn drop(&mut self) {
        let Some(began) = self.began else { return };
        let duration_ms = i64::try_from(began.elapsed().as_millis()).unwrap_or(i64::MAX);
        let operation = self.operation.to_owned();
        let result = self.result.take().unwrap_or_else(|| "cancelled".to_owned());
        match self.subject {
            Subject::Stream => {
                log!(debug, target: LOCK, %stream = self.name, operation, duration_ms, result, "lock request");
            }
            Subject::Lease => {
                log!(debug, target: LEASE, %lease = self.name, operation, duration_ms, result, "API request");
            }
        }
    }
}
