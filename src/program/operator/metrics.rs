//! The metrics that count what the operator does.

use std::time::Duration;

use prometheus_client::{
    collector::Collector,
    metrics::{counter::Counter, family::Family, histogram::Histogram},
    registry::Registry,
};

use super::{plan::Priority, requests::Requests};

const SECONDS: [f64; 10] = [0.001, 0.0025, 0.005, 0.01, 0.025, 0.05, 0.1, 0.5, 1.0, 10.0];

type Label = [(&'static str, String); 1];

#[derive(Debug)]
pub(crate) struct Metrics {
    reconcile_seconds: Histogram,
    reconcile_errors: Counter,
    status_writes: Family<Label, Counter>,
    crash_releases: Family<[(&'static str, String); 2], Counter>,
}

impl Default for Metrics {
    fn default() -> Self {
        Self {
            reconcile_seconds: Histogram::new(SECONDS),
            reconcile_errors: Counter::default(),
            status_writes: Family::default(),
            crash_releases: Family::default(),
        }
    }
}

impl Metrics {
    pub(crate) fn reconciled(&self, took: Duration, ok: bool) {
        self.reconcile_seconds.observe(took.as_secs_f64());
        if !ok {
            self.reconcile_errors.inc();
        }
    }

    pub(crate) fn wrote(&self, priority: Priority) {
        let reason = match priority {
            Priority::Change => "change",
            _ => "refresh",
        };
        self.status_writes
            .get_or_create(&[("reason", reason.to_owned())])
            .inc();
    }

    pub(crate) fn released_after_crash(&self, namespace: &str, reason: &str) {
        let labels = [("namespace", namespace.to_owned()), ("reason", reason.to_owned())];
        self.crash_releases.get_or_create(&labels).inc();
    }

    pub(crate) fn registry(&self, requests: &Requests, streams: impl Collector) -> Registry {
        let mut registry = Registry::with_prefix("leasewarden");
        let seconds = "How long it took to reconcile an object or a Lease";
        registry.register(
            "reconcile_duration_seconds",
            seconds,
            self.reconcile_seconds.clone(),
        );
        registry.register(
            "reconcile_errors",
            "How often reconciling an object or a Lease failed",
            self.reconcile_errors.clone(),
        );
        let writes = "Status writes. reason is change, or refresh if only the expirationTime or the lag was written again";
        registry.register("status_writes", writes, self.status_writes.clone());
        let crashes = "Locks that were released because the leader had crashed";
        registry.register("crash_releases", crashes, self.crash_releases.clone());
        let sent = "Requests to the API server, except for those of the leader election";
        registry.register("api_requests", sent, requests.sent.clone());
        registry.register_collector(Box::new(streams));
        registry
    }
}
