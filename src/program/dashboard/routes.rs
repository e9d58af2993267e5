//! Serves the page's files and its data, and keeps other web pages from reading them.

use std::{sync::Arc, time::Duration};

use axum::{
    Router,
    extract::{RawQuery, Request},
    http::{
        HeaderMap, StatusCode,
        header::{CONTENT_TYPE, ORIGIN},
    },
    middleware::{Next, from_fn},
    response::{IntoResponse, Response},
    routing::get,
};
use tokio::{sync::watch::Receiver, time::timeout};

use super::{
    board::Board,
    commands::Commands,
    view::{Query, view},
};
use crate::program::http::host;

/// How long a request waits for the first list of streams, so that the page need not wait for its next request to show them.
const FIRST_READ: Duration = Duration::from_secs(2);

const SCRIPT: &str = "text/javascript; charset=utf-8";
/// The path, the type and the content of each file.
const FILES: [(&str, &str, &str); 10] = [
    ("/", "text/html; charset=utf-8", include_str!("page/index.html")),
    (
        "/style.css",
        "text/css; charset=utf-8",
        include_str!("page/style.css"),
    ),
    ("/icon.svg", "image/svg+xml", include_str!("page/icon.svg")),
    ("/main.js", SCRIPT, include_str!("page/main.js")),
    ("/address.js", SCRIPT, include_str!("page/address.js")),
    ("/details.js", SCRIPT, include_str!("page/details.js")),
    ("/words.js", SCRIPT, include_str!("page/words.js")),
    ("/parts.js", SCRIPT, include_str!("page/parts.js")),
    ("/timeline.js", SCRIPT, include_str!("page/timeline.js")),
    ("/dom.js", SCRIPT, include_str!("page/dom.js")),
];

const HEADERS: [(&str, &str); 6] = [
    // With Trusted Types, the browser refuses to turn any text into markup.
    (
        "content-security-policy",
        "default-src 'none'; script-src 'self'; style-src 'self'; img-src 'self'; connect-src 'self'; base-uri 'none'; \
         form-action 'none'; frame-ancestors 'none'; require-trusted-types-for 'script'",
    ),
    ("cross-origin-resource-policy", "same-origin"),
    ("cross-origin-opener-policy", "same-origin"),
    ("x-content-type-options", "nosniff"),
    ("referrer-policy", "same-origin"),
    ("cache-control", "no-store"),
];

pub(super) fn routes(board: Receiver<Board>, title: String, commands: Commands) -> Router {
    let fixed = Arc::new((title, commands));
    let data = |RawQuery(query): RawQuery| async move {
        let query = match Query::parse(&query.unwrap_or_default()) {
            Ok(query) => query,
            Err(text) => return (StatusCode::BAD_REQUEST, text + "\n").into_response(),
        };
        let mut board = board;
        let has_news = |board: &Board| board.read.is_some() || board.problem.is_some();
        let _ = timeout(FIRST_READ, board.wait_for(has_news)).await;
        let view = view(&board.borrow(), &query, &fixed.0, &fixed.1);
        ([(CONTENT_TYPE, "application/json")], view.to_string()).into_response()
    };
    let mut routes = Router::new().route("/view.json", get(data));
    for (path, kind, content) in FILES {
        let file = get(move || async move { ([(CONTENT_TYPE, kind)], content) });
        routes = routes.route(path, file);
    }
    let missing = "there is no such page. The dashboard is at /\n";
    routes
        .fallback((StatusCode::NOT_FOUND, missing))
        .layer(from_fn(guard))
}

async fn guard(request: Request, next: Next) -> Response {
    match refusal(request.headers()) {
        Some(text) => (StatusCode::FORBIDDEN, HEADERS, text).into_response(),
        None => (HEADERS, next.run(request).await).into_response(),
    }
}

fn refusal(headers: &HeaderMap) -> Option<&'static str> {
    let host = host::of(headers);
    if !host::is_loopback(host) {
        return Some("open the dashboard as 127.0.0.1 or localhost, and not by another name\n");
    }
    let is_foreign = headers
        .get(ORIGIN)
        .is_some_and(|origin| *origin != format!("http://{host}"));
    is_foreign.then_some("requests from other web pages are not allowed\n")
}
