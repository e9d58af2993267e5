//! The routes for probes and metrics.

use std::sync::Arc;

use axum::{Router, http::StatusCode, response::IntoResponse, routing::get};
use prometheus_client::{encoding::text::encode, registry::Registry};

const OPEN_METRICS: &str = "application/openmetrics-text; version=1.0.0; charset=utf-8";

/// `/healthz` and `/readyz`. `state` says what a ready operator does, or else why it is not ready.
pub(crate) fn probes(
    state: impl Fn() -> Result<&'static str, String> + Clone + Send + Sync + 'static,
) -> Router {
    let healthz = || async {
        if crate::support::runtime::is_alive() {
            (StatusCode::OK, "ok\n")
        } else {
            let text = "the thread that renews this replica's lock has stopped. Restart the replica\n";
            (StatusCode::SERVICE_UNAVAILABLE, text)
        }
    };
    let readyz = || async move {
        match state() {
            Ok(text) => (StatusCode::OK, format!("{text}\n")),
            Err(text) => (StatusCode::SERVICE_UNAVAILABLE, format!("{text}\n")),
        }
    };
    Router::new()
        .route("/healthz", get(healthz))
        .route("/readyz", get(readyz))
}

/// `/metrics`.
pub(crate) fn metrics(registry: Registry) -> Router {
    let registry = Arc::new(registry);
    let metrics = || async move {
        let mut page = String::new();
        match encode(&mut page, &registry) {
            Ok(()) => ([("content-type", OPEN_METRICS)], page).into_response(),
            Err(error) => (StatusCode::INTERNAL_SERVER_ERROR, error.to_string()).into_response(),
        }
    };
    Router::new().route("/metrics", get(metrics))
}
