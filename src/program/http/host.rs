//! The name by which a request addresses a local server.
//!
//! A web page can point its own name at 127.0.0.1 (DNS rebinding). The browser then takes the server for a part of that page.

use std::net::IpAddr;

use axum::http::{HeaderMap, header::HOST, uri::Authority};

pub(crate) fn of(headers: &HeaderMap) -> &str {
    let host = headers.get(HOST).and_then(|host| host.to_str().ok());
    host.unwrap_or_default()
}

/// Whether `host` is `localhost` or a loopback address. The port is ignored, because `ssh -L` may change it.
pub(crate) fn is_loopback(host: &str) -> bool {
    host.parse::<Authority>().is_ok_and(|authority| {
        let name = authority.host().trim_matches(['[', ']']);
        name.eq_ignore_ascii_case("localhost") || name.parse::<IpAddr>().is_ok_and(|ip| ip.is_loopback())
    })
}
