//! The metrics and probes of `leasewarden run`.

use prometheus_client::{
    metrics::{counter::Counter, family::Family, gauge::Gauge},
    registry::Registry,
};

use crate::{
    StreamName,
    election::ElectionEvent,
    program::http::{self, Address, StandbysMetric},
};

/// Counts the events of the stream since the start.
#[derive(Debug, Clone, Default)]
pub(super) struct Metrics {
    leader: Gauge,
    lost: Counter,
    errors: Family<[(&'static str, &'static str); 1], Counter>,
}

impl Metrics {
    pub(super) fn count(&self, event: &ElectionEvent) {
        match event {
            ElectionEvent::Elected { .. } => {
                self.leader.set(1);
            }
            ElectionEvent::Released { .. } => {
                self.leader.set(0);
            }
            ElectionEvent::Lost(_) => {
                self.leader.set(0);
                self.lost.inc();
            }
            // A definite error usually means that another instance leads.
            ElectionEvent::Request {
                operation,
                error: Some(error),
                ..
            } if !error.is_definite() => {
                self.errors
                    .get_or_create(&[("operation", operation.as_str())])
                    .inc();
            }
            ElectionEvent::Request { .. } => {}
        }
    }

    /// Serves `/metrics`, `/healthz` and `/readyz` from now on.
    ///
    /// # Errors
    /// The address cannot be used.
    pub(super) async fn serve(
        self,
        address: &Address,
        stream: &StreamName,
        standbys: StandbysMetric,
    ) -> Result<(), String> {
        let labels = [("stream".into(), stream.to_string().into())];
        let mut all = Registry::with_prefix("leasewarden");
        all.register_collector(Box::new(standbys));
        let registry = all.sub_registry_with_labels(labels.into_iter());
        registry.register(
            "stream_leader",
            "1 if this instance leads the stream",
            self.leader,
        );
        registry.register(
            "leadership_lost",
            "How often this instance has lost its leadership",
            self.lost,
        );
        let help = "Requests for the lock that had no usable answer";
        registry.register("lock_request_errors", help, self.errors);
        // Standbys are ready too. Otherwise, a rolling update would never finish.
        let routes = http::metrics(all).merge(http::probes(|| Ok("ready")));
        let listener = address
            .listen("metrics and probes", "--metrics-bind-address")
            .await?;
        tokio::spawn(http::serve(listener, routes));
        Ok(())
    }
}
