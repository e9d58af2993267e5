//! The parts of a request: JSON bodies, our headers, and the stream's name in a path.

use std::time::Duration;

use axum::{
    body::to_bytes,
    extract::{FromRequest, FromRequestParts, Path, Request},
    http::{HeaderMap, StatusCode, header::CONTENT_TYPE, request::Parts},
    response::{IntoResponse, Response},
};
use serde::{Serialize, de::DeserializeOwned};
use tokio::time::timeout;

use super::problem::{Code, Problem};
use crate::StreamName;

const BODY_MAX: usize = 16 * 1024;
/// How long a client may take to send the body.
const BODY_TIMEOUT: Duration = Duration::from_secs(10);

/// A POST to a route of a stream, with a JSON body.
pub(super) struct Post<B> {
    pub(super) stream: StreamName,
    pub(super) headers: HeaderMap,
    pub(super) body: B,
}

impl<B: DeserializeOwned, S: Send + Sync> FromRequest<S> for Post<B> {
    type Rejection = Problem;

    async fn from_request(request: Request, state: &S) -> Result<Self, Problem> {
        let (mut head, body) = request.into_parts();
        let StreamPath(stream) = StreamPath::from_request_parts(&mut head, state).await?;
        let refuse = |status, detail| Problem::new(status, Code::BadRequest, detail);
        let Ok(body) = timeout(BODY_TIMEOUT, to_bytes(body, BODY_MAX)).await else {
            let text = format!("the body did not arrive within {BODY_TIMEOUT:?}");
            return Err(refuse(StatusCode::REQUEST_TIMEOUT, text));
        };
        let Ok(body) = body else {
            let text = format!("the body is incomplete, or longer than {BODY_MAX} bytes");
            return Err(refuse(StatusCode::PAYLOAD_TOO_LARGE, text));
        };
        let body = if body.is_empty() { &b"{}"[..] } else { &body };
        let body = serde_json::from_slice(body).map_err(|error| {
            Problem::bad_request(format!(
                "cannot use the body: {error}. /openapi.json describes what to send"
            ))
        })?;
        let headers = head.headers;
        Ok(Self {
            stream,
            headers,
            body,
        })
    }
}

/// The body of a reply.
pub(super) struct Json<T>(pub(super) T);

impl<T: Serialize> IntoResponse for Json<T> {
    fn into_response(self) -> Response {
        match serde_json::to_vec(&self.0) {
            Ok(body) => ([(CONTENT_TYPE, "application/json")], body).into_response(),
            Err(error) => (StatusCode::INTERNAL_SERVER_ERROR, error.to_string()).into_response(),
        }
    }
}

/// The `{stream}` of a path.
pub(super) struct StreamPath(pub(super) StreamName);

impl<S: Send + Sync> FromRequestParts<S> for StreamPath {
    type Rejection = Problem;

    async fn from_request_parts(parts: &mut Parts, state: &S) -> Result<Self, Problem> {
        let name = Path::<String>::from_request_parts(parts, state).await;
        let Path(name) = name.map_err(|error| Problem::bad_request(error.body_text()))?;
        Ok(Self(StreamName::new(name)?))
    }
}

/// Reads an optional header, whose text must be one of those in `values`.
pub(super) fn choice<T: Copy>(
    headers: &HeaderMap,
    header: &str,
    values: &[(&str, T)],
) -> Result<Option<T>, Problem> {
    let Some(sent) = headers.get(header) else {
        return Ok(None);
    };
    if let Some((_, known)) = values.iter().find(|(value, _)| sent == *value) {
        return Ok(Some(*known));
    }
    let allowed: Vec<_> = values.iter().map(|(value, _)| format!("{value:?}")).collect();
    Err(Problem::bad_request(format!(
        "the header {header} must be {}",
        allowed.join(" or ")
    )))
}

impl IntoResponse for Problem {
    fn into_response(self) -> Response {
        let status = StatusCode::from_u16(self.status).unwrap_or(StatusCode::INTERNAL_SERVER_ERROR);
        let kind = [(CONTENT_TYPE, "application/problem+json")];
        (status, kind, Json(self)).into_response()
    }
}
