//! The metrics that count what the operator does.

use prometheus_client::{
    metrics::{counter::Counter, family::Family, histogram::Histogram},
    registry::{Metric, Registry},
};

const SECONDS: [f64; 10] = [0.001, 0.0025, 0.005, 0.01, 0.025, 0.05, 0.1, 0.5, 1.0, 10.0];

/// A counter for each combination of `N` labels.
pub(crate) type Counters<const N: usize> = Family<[(&'static str, String); N], Counter>;

pub(crate) struct Metrics {
    pub(crate) reconcile_seconds: Histogram,
    pub(crate) reconcile_errors: Counter,
    pub(crate) status_writes: Counters<1>,
    pub(crate) crash_releases: Counters<2>,
    pub(crate) api_requests: Counters<3>,
}

impl Metrics {
    pub(crate) fn new(registry: &mut Registry) -> Self {
        let seconds = "How long it took to reconcile an object or a Lease";
        let errors = "How often reconciling an object or a Lease failed";
        let writes = "Status writes. reason is change, or refresh if only the expirationTime or the lag was written again";
        let crashes = "Locks that were released because the leader had crashed";
        let sent = "Requests to the API server, except for those of the leader election";
        let histogram = Histogram::new(SECONDS);
        Self {
            reconcile_seconds: register(registry, "reconcile_duration_seconds", seconds, histogram),
            reconcile_errors: register(registry, "reconcile_errors", errors, Counter::default()),
            status_writes: register(registry, "status_writes", writes, Family::default()),
            crash_releases: register(registry, "crash_releases", crashes, Family::default()),
            api_requests: register(registry, "api_requests", sent, Family::default()),
        }
    }
}

fn register<M: Metric + Clone>(registry: &mut Registry, name: &str, help: &str, metric: M) -> M {
    registry.register(name, help, metric.clone());
    metric
}
