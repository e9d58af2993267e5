//! The debug log of requests, and of the waits before them. It shows why a free lock is not taken.
//!
//! The log never contains a header, the body of a request, or a URL, because those may have secrets.

use std::fmt::Display;

use tokio::time::Instant;
use tracing::level_filters::LevelFilter;

use super::{
    log::{emit, log},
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
pub(crate) struct RequestLog(Option<Box<Request>>);

struct Request {
    subject: Subject,
    name: String,
    operation: String,
    began: Instant,
    result: Option<String>,
}

impl RequestLog {
    pub(crate) fn begin(subject: Subject, name: &str, operation: &str) -> Self {
        Self(is_enabled().then(|| {
            Box::new(Request {
                subject,
                name: name.to_owned(),
                operation: operation.to_owned(),
                began: Instant::now(),
                result: None,
            })
        }))
    }

    pub(crate) fn end(mut self, result: impl Display) {
        if let Some(request) = &mut self.0 {
            request.result = Some(result.to_string());
        }
    }
}

impl Drop for RequestLog {
    fn drop(&mut self) {
        let Some(request) = self.0.take() else { return };
        let duration_ms = i64::try_from(request.began.elapsed().as_millis()).unwrap_or(i64::MAX);
        emit(move || {
            let (name, operation) = (&*request.name, &*request.operation);
            let result = request.result.as_deref().unwrap_or("cancelled");
            match request.subject {
                Subject::Stream => {
                    tracing::debug!(target: LOCK, stream = %name, operation, duration_ms, result, "lock request");
                }
                Subject::Lease => {
                    tracing::debug!(target: LEASE, lease = %name, operation, duration_ms, result, "API request");
                }
            }
        });
    }
}
