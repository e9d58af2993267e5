//! The metric `stream_standbys` of `run` and `serve`.

use std::{fmt, sync::Arc};

use prometheus_client::{
    collector::Collector,
    encoding::{DescriptorEncoder, EncodeMetric},
    metrics::{MetricType, gauge::ConstGauge},
};

use crate::placement::Replica;

pub(crate) const STANDBYS_HELP: &str = "How many replicas stand by for the stream, if its replicas spread";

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
