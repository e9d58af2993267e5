//! Errors, as `application/problem+json` (RFC 9457).

use axum::http::StatusCode;
use schemars::JsonSchema;
use serde::Serialize;

use crate::{
    LockError,
    lock::{InvalidInput, NotHeld},
};

/// Why the request failed.
#[derive(Debug, Clone, Serialize, JsonSchema)]
pub(super) struct Problem {
    /// The status code of the response.
    pub(super) status: u16,
    /// The reason, for programs.
    code: Code,
    /// A text for people: what happened, and what to do.
    detail: String,
}

/// Why a request failed, or a leadership ended. These values do not change within a major version, but new ones may come.
#[derive(Debug, Clone, Copy, Serialize, JsonSchema)]
#[serde(rename_all = "kebab-case")]
pub(super) enum Code {
    /// Another instance holds the lock.
    Held,
    /// The lock is not held: it was released, deleted, or never acquired.
    NotHeld,
    /// The lock was not renewed in time.
    Expired,
    /// There was no usable answer from the API server, so the request may or may not have been applied. Ask again before you act.
    Unknown,
    /// It will fail again until a person does what `detail` says, such as granting a permission.
    ActionRequired,
    /// No client of this server leads the stream.
    NotLeader,
    /// The request is wrong.
    BadRequest,
    /// The bearer token is missing or wrong, or the request comes from a web page.
    Unauthorized,
    /// There are too many requests, or too many clients that lead or wait. Try again later.
    Busy,
    /// The server is shutting down, and grants no new locks.
    Stopping,
    /// Your work showed no progress for the time of its watchdog. Stop it, and ask to lead again.
    Stalled,
}

impl Problem {
    pub(super) fn new(status: StatusCode, code: Code, detail: impl Into<String>) -> Self {
        Self {
            status: status.as_u16(),
            code,
            detail: detail.into(),
        }
    }

    /// A transient failure, which the client can retry.
    pub(super) fn unavailable(code: Code, detail: impl Into<String>) -> Self {
        Self::new(StatusCode::SERVICE_UNAVAILABLE, code, detail)
    }

    pub(super) fn bad_request(detail: impl Into<String>) -> Self {
        Self::new(StatusCode::BAD_REQUEST, Code::BadRequest, detail)
    }

    pub(super) fn stopping() -> Self {
        Self::unavailable(
            Code::Stopping,
            "the server is shutting down, and grants no new locks. Try again later",
        )
    }

    pub(super) fn not_found() -> Self {
        let text =
            "there is no such path. /openapi.json lists all paths. In the name of a stream, write / as %2F";
        Self::new(StatusCode::NOT_FOUND, Code::BadRequest, text)
    }

    pub(super) fn wrong_method() -> Self {
        let text = "this path does not support this method. /openapi.json lists the methods";
        Self::new(StatusCode::METHOD_NOT_ALLOWED, Code::BadRequest, text)
    }

    pub(super) fn of(error: &LockError, detail: String) -> Self {
        let (status, code) = match error {
            LockError::Held { .. } => (StatusCode::CONFLICT, Code::Held),
            LockError::NotHeld(NotHeld::Expired) => (StatusCode::CONFLICT, Code::Expired),
            LockError::NotHeld(NotHeld::Stalled) => (StatusCode::CONFLICT, Code::Stalled),
            LockError::NotHeld(_) => (StatusCode::CONFLICT, Code::NotHeld),
            LockError::Unknown(_) => (StatusCode::SERVICE_UNAVAILABLE, Code::Unknown),
            LockError::ActionRequired(_) => (StatusCode::INTERNAL_SERVER_ERROR, Code::ActionRequired),
        };
        Self::new(status, code, detail)
    }
}

impl From<LockError> for Problem {
    fn from(error: LockError) -> Self {
        Self::of(&error, error.to_string())
    }
}

impl From<InvalidInput> for Problem {
    fn from(error: InvalidInput) -> Self {
        Self::bad_request(error.to_string())
    }
}
