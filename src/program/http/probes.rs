//! The routes for probes and metrics.

use std::{fmt, sync::Arc};

use axum::{Router, http::StatusCode, response::IntoResponse, routing::get};
use prometheus_client::{
    collector::Collector,
    encoding::{DescriptorEncoder, EncodeMetric, text::encode},
    metrics::{MetricType, gauge::ConstGauge},
    registry::Registry,
};
use tower::ServiceExt;

use super::Address;
use crate::{
    placement::Replica,
    support::{probe_server, runtime},
};

const OPEN_METRICS: &str = "application/openmetrics-text; version=1.0.0; charset=utf-8";
pub(crate) const STANDBYS_HELP: &str = "How many replicas stand by for the stream, if its replicas spread";

/// Serves these routes at the `--metrics-bind-address` of `run` or `serve` from now on.
///
/// # Errors
/// The address cannot be used.
pub(crate) async fn serve_metrics_and_probes(address: &Address, routes: Router) -> anyhow::Result<()> {
    let listener = address
        .listen("metrics and probes", "--metrics-bind-address")
        .await?;
    tokio::spawn(probe_server::serve(listener, move |request| {
        routes.clone().oneshot(request)
    }));
    Ok(())
}

/// `/healthz` and `/readyz`. `state` says what a ready process does, or else why it is not ready.
pub(crate) fn probes<F>(state: impl FnOnce() -> F + Clone + Send + Sync + 'static) -> Router
where
    F: Future<Output = Result<&'static str, String>> + Send,
{
    let healthz = || async {
        if runtime::is_alive() {
            (StatusCode::OK, "ok\n".to_owned())
        } else {
            (StatusCode::SERVICE_UNAVAILABLE, format!("{}\n", runtime::STOPPED))
        }
    };
    let readyz = || async move {
        match state().await {
            Ok(text) => (StatusCode::OK, format!("{text}\n")),
            Err(text) => (StatusCode::SERVICE_UNAVAILABLE, format!("{text}\n")),
        }
    };
    Router::new()
        .route("/healthz", get(healthz))
        .route("/readyz", get(readyz))
}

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

/// The metric `stream_standbys` of `run` and `serve`.
#[derive(Debug)]
pub(crate) struct StandbysMetric(pub(crate) Option<Arc<Replica>>);

impl Collector for StandbysMetric {
    fn encode(&self, mut encoder: DescriptorEncoder<'_>) -> fmt::Result {
        let mut family =
            encoder.encode_descriptor("stream_standbys", STANDBYS_HELP, None, MetricType::Gauge)?;
        for (stream, count) in self.0.iter().flat_map(|replica| replica.standbys()) {
            let count = ConstGauge::new(i64::try_from(count).unwrap_or(i64::MAX));
            count.encode(family.encode_family(&[("stream", stream.as_str())])?)?;
        }
        Ok(())
    }
}
