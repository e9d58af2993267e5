//! Keeps web pages out, checks the bearer token of each request, limits the number of requests, and counts the replies.

use std::{fs, path::PathBuf, sync::Arc};

use axum::{
    extract::{MatchedPath, Request, State},
    http::{
        HeaderMap, StatusCode,
        header::{ACCEPT_LANGUAGE, ORIGIN, USER_AGENT},
    },
    middleware::Next,
    response::{IntoResponse, Response},
};
use prometheus_client::metrics::{counter::Counter, family::Family};
use sha2::{Digest, Sha256};
use tokio::sync::Semaphore;

use super::{
    problem::{Code, Problem},
    routes::{IS_LEADER, LEAD, OUTCOME, PROGRESS},
};
use crate::program::{
    http::{bearer_token, host},
    targets,
};

/// How many requests may run at the same time.
const MAX_REQUESTS: usize = 256;
/// The routes that are exempt from [`MAX_REQUESTS`]. `/lead` has its own limit. The others never wait for the store, and rejecting a
/// holder's reports would make its work seem to stall or fail.
const UNLIMITED: [&str; 4] = [LEAD, PROGRESS, OUTCOME, IS_LEADER];

pub(super) struct Guard {
    token_file: Option<PathBuf>,
    permits: Semaphore,
    pub(super) replies: Family<[(&'static str, String); 2], Counter>,
}

impl Guard {
    /// # Errors
    /// The token file cannot be used.
    pub(super) fn new(token_file: Option<PathBuf>) -> Result<Self, String> {
        let guard = Self {
            token_file,
            permits: Semaphore::new(MAX_REQUESTS),
            replies: Family::default(),
        };
        guard.token()?;
        Ok(guard)
    }

    /// Reads the token file for each request, so that the token can be rotated without a restart.
    fn token(&self) -> Result<Option<String>, String> {
        let Some(file) = &self.token_file else {
            return Ok(None);
        };
        let bytes = fs::read(file)
            .map_err(|error| format!("cannot read the token file {}: {error}", file.display()))?;
        // Editors on Windows begin a file with a byte order mark. The clients skip it too.
        match encoding_rs::UTF_8.decode_with_bom_removal(&bytes).0.trim() {
            "" => Err(format!(
                "the token file {} is empty. Write a token into it",
                file.display()
            )),
            token if !token.bytes().all(|byte| matches!(byte, b' '..=b'~' | b'\t')) => Err(format!(
                "the token file {} must have one line of ASCII text, because no client can send anything else",
                file.display()
            )),
            token => Ok(Some(token.to_owned())),
        }
    }

    fn authorize(&self, request: &Request) -> Result<(), Problem> {
        if request.headers().contains_key(ORIGIN) {
            // Refuse requests from web pages. Otherwise any page that somebody opens on this machine could take locks.
            let text =
                "requests from web pages are not allowed. Other programs must not send the header Origin";
            return Err(Problem::new(StatusCode::FORBIDDEN, Code::Unauthorized, text));
        }
        let token = self.token().map_err(|error| {
            tracing::error!(target: targets::SERVE_GUARD, error, "refusing all requests");
            Problem::unavailable(
                Code::Unauthorized,
                "the server cannot read its token file. Its log says why",
            )
        })?;
        let Some(token) = token else {
            return refuse_rebinding(request);
        };
        // Compare hashes, so that the time of the comparison reveals nothing about the token.
        let is_right = |sent: &str| Sha256::digest(sent) == Sha256::digest(&token);
        if bearer_token(request.headers()).is_some_and(is_right) {
            return Ok(());
        }
        let text =
            "send the header Authorization: Bearer TOKEN, with the token from the server's --token-file";
        Err(Problem::new(StatusCode::UNAUTHORIZED, Code::Unauthorized, text))
    }
}

/// Guards against DNS rebinding. A same-origin GET has no `Origin` header, so a browser must send a loopback `Host`. Other
/// programs may send any host name, such as that of a Unix socket or a service mesh.
fn refuse_rebinding(request: &Request) -> Result<(), Problem> {
    let headers = request.headers();
    if request.method().is_safe() && is_browser(headers) && !host::is_loopback(host::of(headers)) {
        let text = "requests from web pages are not allowed. In a browser, open this server as 127.0.0.1 or localhost";
        return Err(Problem::new(StatusCode::FORBIDDEN, Code::Unauthorized, text));
    }
    Ok(())
}

/// Detects a browser by headers that a page cannot hide: a script can change `Accept-Language` but not remove it, and cannot
/// change `Sec-Fetch-*`.
fn is_browser(headers: &HeaderMap) -> bool {
    let agent = headers.get(USER_AGENT).and_then(|agent| agent.to_str().ok());
    let has_browser_agent =
        agent.is_some_and(|agent| agent.starts_with("Mozilla/") && !agent.contains("PowerShell"));
    // `fetch` in Node.js also sends `Accept-Language`. Unlike a browser, it sends `Sec-Fetch-Mode` without `Sec-Fetch-Site`.
    let is_node_js = headers.contains_key("sec-fetch-mode") && !headers.contains_key("sec-fetch-site");
    has_browser_agent || (headers.contains_key(ACCEPT_LANGUAGE) && !is_node_js)
}

pub(super) async fn check(State(guard): State<Arc<Guard>>, request: Request, next: Next) -> Response {
    let path = request.extensions().get::<MatchedPath>();
    let path = path.map_or_default(|path| path.as_str().to_owned());
    let reply = match (guard.authorize(&request), guard.permits.try_acquire()) {
        (Err(problem), _) => problem.into_response(),
        (Ok(()), Err(_)) if !UNLIMITED.contains(&path.as_str()) => {
            Problem::unavailable(Code::Busy, "too many requests at the same time. Try again later")
                .into_response()
        }
        (Ok(()), _permit) => next.run(request).await,
    };
    let labels = [("path", path), ("code", reply.status().as_u16().to_string())];
    guard.replies.get_or_create(&labels).inc();
    reply
}
