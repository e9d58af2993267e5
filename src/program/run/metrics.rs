//! The metrics and probes of `leasewarden run`. They read the leadership itself, so they are right even while the log is blocked.

use std::{
    fmt,
    sync::{Arc, Mutex},
};

use futures_util::FutureExt;
use prometheus_client::{
    collector::Collector,
    encoding::{DescriptorEncoder, EncodeMetric},
    metrics::{
        MetricType,
        counter::{ConstCounter, Counter},
        family::Family,
        gauge::ConstGauge,
    },
    registry::Registry,
};

use crate::{
    Leadership, StreamName,
    election::{ElectionEvent, Ending, StopReason},
    program::{
        http::{self, Address, StandbysMetric},
        readiness::Readiness,
    },
    support::mutex::lock,
};

#[derive(Debug, Clone, Default)]
pub(super) struct Metrics {
    leaderships: Arc<Mutex<Leaderships>>,
    errors: Family<[(&'static str, &'static str); 1], Counter>,
}

#[derive(Debug, Default)]
struct Leaderships {
    /// The leadership under which the command runs.
    present: Option<Leadership>,
    /// How many earlier leaderships were lost.
    lost: u64,
    failures: u64,
    stalls: u64,
}

impl Leaderships {
    /// Whether the present leadership was lost, and whether it has stalled. A stall is no loss, because nothing is wrong with the lock.
    fn lost_or_stalled(&self) -> (bool, bool) {
        let Some(present) = &self.present else {
            return (false, false);
        };
        let lost = (!present.is_valid()).then(|| present.lost().now_or_never());
        match lost.flatten() {
            Some(lost) => (!lost.is_stall(), lost.is_stall()),
            None => (present.stop().has(StopReason::Lost), false),
        }
    }
}

impl Metrics {
    /// Keeps a clone of `leadership`. Call [`end`](Self::end) before the release, which would otherwise wait for the clone.
    pub(super) fn lead(&self, leadership: &Leadership) {
        lock(&self.leaderships).present = Some(leadership.clone());
    }

    pub(super) fn end(&self, ending: &Ending) {
        let mut leaderships = lock(&self.leaderships);
        let (is_lost, has_stalled) = leaderships.lost_or_stalled();
        leaderships.lost += u64::from(is_lost);
        leaderships.stalls += u64::from(has_stalled);
        let present = leaderships.present.take();
        let was_given_up = present.is_some_and(|present| present.stop().has(StopReason::Lost));
        leaderships.failures += u64::from(matches!(ending, Ending::Failed(_)) && !was_given_up);
    }

    fn is_leading(&self) -> bool {
        let leaderships = lock(&self.leaderships);
        leaderships.present.is_some() && leaderships.lost_or_stalled() == (false, false)
    }

    pub(super) fn count_error(&self, event: &ElectionEvent) {
        // Do not count definite errors, which usually mean that another instance leads.
        if let ElectionEvent::Request {
            operation,
            error: Some(error),
            ..
        } = event
            && !error.is_definite()
        {
            self.errors
                .get_or_create(&[("operation", operation.as_str())])
                .inc();
        }
    }

    /// Serves `/metrics`, `/healthz` and `/readyz` from now on.
    pub(super) async fn serve(
        &self,
        address: &Address,
        stream: &StreamName,
        standbys: StandbysMetric,
        readiness: Readiness,
    ) -> anyhow::Result<()> {
        let labels = [("stream".into(), stream.to_string().into())];
        let mut all = Registry::with_prefix("leasewarden");
        all.register_collector(Box::new(standbys));
        let registry = all.sub_registry_with_labels(labels.into_iter());
        registry.register_collector(Box::new(self.clone()));
        let help = "Requests for the lock that had no usable answer";
        registry.register("lock_request_errors", help, self.errors.clone());
        let metrics = self.clone();
        let state = move || async move { readiness.check(metrics.is_leading()).await.map(|()| "ready") };
        http::serve_metrics_and_probes(address, http::metrics(all).merge(http::probes(state))).await
    }
}

impl Collector for Metrics {
    fn encode(&self, mut encoder: DescriptorEncoder<'_>) -> fmt::Result {
        let leaderships = lock(&self.leaderships);
        let (is_lost, has_stalled) = leaderships.lost_or_stalled();
        let help = "1 if this instance leads the stream.";
        let leads = leaderships.present.is_some() && !is_lost && !has_stalled;
        let metric = encoder.encode_descriptor("stream_leader", help, None, MetricType::Gauge)?;
        ConstGauge::new(i64::from(leads)).encode(metric)?;
        for (name, help, count) in [
            (
                "leadership_lost",
                "How often this instance has lost its leadership.",
                leaderships.lost + u64::from(is_lost),
            ),
            (
                "command_failures",
                "How often the command has failed, without the stalls.",
                leaderships.failures,
            ),
            (
                "command_stalls",
                "How often the watchdog has ended the command.",
                leaderships.stalls + u64::from(has_stalled),
            ),
        ] {
            let metric = encoder.encode_descriptor(name, help, None, MetricType::Counter)?;
            ConstCounter::new(count).encode(metric)?;
        }
        Ok(())
    }
}
