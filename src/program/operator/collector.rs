//! The metrics of streams. They are read from the statuses when Prometheus asks, so there is nothing to keep up to date.

use std::{fmt, sync::Arc};

use kube::ResourceExt;
use prometheus_client::{
    collector::Collector,
    encoding::{DescriptorEncoder, EncodeMetric},
    metrics::{MetricType, counter::ConstCounter, gauge::ConstGauge},
};

use super::{context::Operator, names::is_discovered, scope::Scope};
use crate::{
    crd::{ChangeStreamLeader, HELD, READY},
    program::{
        http::STANDBYS_HELP,
        observe::{
            Standbys,
            resource::{self, lease_name_of},
            state::Reason,
        },
    },
};

/// The commit that the program was built from.
const REVISION: &str = match option_env!("LEASEWARDEN_REVISION") {
    Some(revision) => revision,
    None => "unknown",
};

/// The metrics that are read from the present state.
#[derive(Clone)]
pub(crate) struct StreamMetrics {
    pub(crate) operator: Arc<Operator>,
    pub(crate) scopes: Arc<[Arc<Scope>]>,
}

impl fmt::Debug for StreamMetrics {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("StreamMetrics").finish_non_exhaustive()
    }
}

impl Collector for StreamMetrics {
    fn encode(&self, mut encoder: DescriptorEncoder<'_>) -> fmt::Result {
        let mut gauge = |name, help, series: Vec<(Vec<(&'static str, String)>, i64)>| {
            let mut family = encoder.encode_descriptor(name, help, None, MetricType::Gauge)?;
            for (labels, value) in series {
                if labels.is_empty() {
                    return ConstGauge::new(value).encode(family);
                }
                ConstGauge::new(value).encode(family.encode_family(&labels)?)?;
            }
            fmt::Result::Ok(())
        };
        let version = [("version", env!("CARGO_PKG_VERSION")), ("revision", REVISION)];
        let version = version.map(|(name, value)| (name, value.to_owned())).to_vec();
        gauge("build_info", "The build of the operator", vec![(version, 1)])?;

        let failing = self.operator.requests.failing().into_iter();
        let mut failing: Vec<_> = failing
            .map(|(action, _)| (action.verb, action.resource))
            .collect();
        failing.dedup();
        let failing = failing
            .into_iter()
            .map(|(verb, resource)| (vec![("verb", verb.to_owned()), ("resource", resource)], 1));
        gauge(
            "request_failing",
            "1 if the last request of this kind failed",
            failing.collect(),
        )?;

        let scopes = &self.scopes;
        let is_writing = scopes.iter().any(|scope| scope.is_writing());
        gauge(
            "operator_leader",
            "1 if this replica writes the statuses",
            vec![(vec![], i64::from(is_writing))],
        )?;
        if !is_writing {
            return Ok(());
        }
        let objects: Vec<_> = scopes.iter().flat_map(|scope| scope.objects.state()).collect();
        let objects: Vec<_> = objects.iter().filter(|object| !is_idle(object)).collect();
        let of_each = |value: &dyn Fn(&ChangeStreamLeader) -> Option<i64>| {
            let series = objects
                .iter()
                .filter_map(|object| Some((labels(object), value(object)?)));
            series.collect::<Vec<_>>()
        };
        let held = of_each(&|object| Some(i64::from(object.status.as_ref()?.holder_identity.is_some())));
        gauge(
            "stream_held",
            "1 if an instance leads the stream, or else 0",
            held,
        )?;
        let expires =
            of_each(&|object| Some(object.status.as_ref()?.expiration_time.as_ref()?.0.as_second()));
        gauge(
            "stream_expiration_timestamp_seconds",
            "When the lock expires if the leader does not renew it",
            expires,
        )?;
        gauge(
            "stream_ttl_too_long",
            "1 if a crashed holder would block the stream for more than a day",
            of_each(&|object| is_blocked(object).then_some(1)),
        )?;
        let is_paused = |object: &ChangeStreamLeader| reason(object, HELD) == Some(Reason::Paused);
        gauge(
            "stream_paused",
            "1 if the stream is paused",
            of_each(&|object| is_paused(object).then_some(1)),
        )?;
        let standbys = self.standbys();
        gauge(
            "stream_standbys",
            STANDBYS_HELP,
            of_each(&|object| count_standbys(&standbys, object)),
        )?;
        let holders = objects.iter().filter_map(|object| {
            let holder = object.status.as_ref()?.holder_identity.clone()?;
            Some(([labels(object), vec![("holder", holder)]].concat(), 1))
        });
        gauge(
            "stream_holder_info",
            "The instance that leads the stream",
            holders.collect(),
        )?;

        let mut family = encoder.encode_descriptor(
            "stream_transitions",
            "How often the lock of the stream was acquired",
            None,
            MetricType::Counter,
        )?;
        for (labels, value) in of_each(&|object| object.status.as_ref()?.lease_transitions.map(i64::from)) {
            let value = ConstCounter::new(u64::try_from(value).unwrap_or_default());
            value.encode(family.encode_family(&labels)?)?;
        }
        Ok(())
    }
}

impl StreamMetrics {
    fn standbys(&self) -> Standbys {
        let notes: Vec<_> = self
            .scopes
            .iter()
            .flat_map(|scope| scope.leases.notes())
            .collect();
        Standbys::of_leases(&notes, self.operator.connection.now())
    }
}

fn count_standbys(standbys: &Standbys, object: &ChangeStreamLeader) -> Option<i64> {
    let names = standbys.of(
        &object.namespace()?,
        &lease_name_of(object),
        &object.spec.stream_name,
    )?;
    names.len().try_into().ok()
}

fn labels(object: &ChangeStreamLeader) -> Vec<(&'static str, String)> {
    vec![
        ("namespace", object.namespace().unwrap_or_default()),
        ("name", object.name_any()),
        ("stream", object.spec.stream_name.clone()),
    ]
}

/// Whether the last leader released the stream, and nobody wants to lead it. Standbys would have taken over. If a person wrote the
/// object, the stream should have a leader, so it is not idle.
fn is_idle(object: &ChangeStreamLeader) -> bool {
    is_discovered(object)
        && !is_blocked(object)
        && matches!(
            reason(object, HELD),
            Some(Reason::LeaseReleased | Reason::LeaseFree)
        )
}

fn is_blocked(object: &ChangeStreamLeader) -> bool {
    reason(object, READY) == Some(Reason::TTLTooLong)
}

fn reason(object: &ChangeStreamLeader, type_: &str) -> Option<Reason> {
    resource::reason(object.status.as_ref()?, type_)
}
