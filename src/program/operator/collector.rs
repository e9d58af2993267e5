//! The metrics of streams. They are read from the statuses when Prometheus asks, so there is nothing to keep up to date.

use std::{fmt, sync::Arc};

use jiff::Timestamp;
use prometheus_client::{
    collector::Collector,
    encoding::{DescriptorEncoder, EncodeLabelSet, EncodeMetric},
    metrics::{MetricType, counter::ConstCounter, gauge::ConstGauge},
};

use super::{cached_object::CachedObject, context::Context, controller::Controller};
use crate::{
    crd::{ChangeStreamLeaderStatus, READY},
    lock::{Skips, pause_reason},
    program::{
        http::STANDBYS_HELP,
        observe::{
            Standbys,
            conditions::Reason,
            resource::{self, lease_name_of},
            state::StreamState,
        },
    },
};

/// The commit that the program was built from.
const REVISION: &str = match option_env!("LEASEWARDEN_REVISION") {
    Some(revision) => revision,
    None => "unknown",
};

/// The metrics that are read from the present state.
pub(crate) struct StreamMetrics {
    pub(crate) context: Arc<Context>,
    pub(crate) controllers: Arc<[Arc<Controller>]>,
}

impl fmt::Debug for StreamMetrics {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("StreamMetrics").finish_non_exhaustive()
    }
}

impl Collector for StreamMetrics {
    fn encode(&self, mut encoder: DescriptorEncoder<'_>) -> fmt::Result {
        let help = "The build of the operator";
        let mut family = encoder.encode_descriptor("build_info", help, None, MetricType::Gauge)?;
        let version = [("version", env!("CARGO_PKG_VERSION")), ("revision", REVISION)];
        ConstGauge::new(1_i64).encode(family.encode_family(&version)?)?;

        let failing = self.context.requests.failing().into_iter();
        let mut failing: Vec<_> = failing.map(|kind| (kind.verb, kind.resource)).collect();
        failing.dedup();
        let help = "1 if the last request of this kind failed";
        let mut family = encoder.encode_descriptor("request_failing", help, None, MetricType::Gauge)?;
        for (verb, resource) in failing {
            let labels = [("verb", verb), ("resource", resource.as_str())];
            ConstGauge::new(1_i64).encode(family.encode_family(&labels)?)?;
        }

        let controllers = &self.controllers;
        let is_writing = controllers.iter().any(|controller| controller.is_writing());
        let help = "1 if this replica writes the statuses";
        let family = encoder.encode_descriptor("operator_leader", help, None, MetricType::Gauge)?;
        ConstGauge::new(i64::from(is_writing)).encode(family)?;
        if !is_writing {
            return Ok(());
        }
        let mut objects = Vec::new();
        for controller in controllers.iter() {
            let shown = controller
                .objects
                .state()
                .into_iter()
                .filter(|object| !object.is_informational());
            objects.extend(shown.map(|object| (skips(controller, &object), object)));
        }
        let now = self.context.connection.now();
        let streams: Vec<_> = objects
            .iter()
            .filter_map(|(skips, object)| Stream::new(object, *skips, now))
            .collect();
        let mut page = StreamEncoder {
            encoder,
            streams: &streams,
            is_public: !self.context.args.metrics_secure,
        };
        let standbys = self.standbys();
        page.locks(&standbys)?;
        page.work()?;
        page.alert_inputs(&standbys)
    }
}

impl StreamMetrics {
    fn standbys(&self) -> Standbys {
        let notes: Vec<_> = self
            .controllers
            .iter()
            .flat_map(|controller| controller.leases.notes())
            .collect();
        Standbys::of_leases(&notes, self.context.connection.now())
    }
}

/// The skipped events of a stream. They are read from the Lease, because the status policy or the budget may leave the status
/// outdated.
fn skips(controller: &Controller, object: &CachedObject) -> Option<Skips> {
    let lease = controller
        .lease(&object.lease())
        .filter(|lease| lease.may_lock(&object.spec.stream_name))?;
    let work = lease.lock.work.as_ref()?;
    // Each change stream follower reports a lag. Export 0 for such a stream, or else Prometheus's `increase` would miss the first
    // skips.
    work.skips.or(work.lag_s.map(|_| Skips::default()))
}

struct Stream<'a> {
    object: &'a CachedObject,
    status: &'a ChangeStreamLeaderStatus,
    /// Whether the lock is free and no leader is expected. Never true for a declared object, whose author expects a leader.
    is_inactive: bool,
    skips: Option<Skips>,
    /// `skips`, if the last event was skipped recently.
    recent_skips: Option<Skips>,
}

impl<'a> Stream<'a> {
    /// `None` if the stream has no status yet, or is inactive. A job between two runs keeps its series, so that its counters
    /// continue, and so does a stream with recent skips.
    fn new(object: &'a CachedObject, skips: Option<Skips>, now: Timestamp) -> Option<Self> {
        // Until the operator writes it, the status is the CRD's default.
        let status = &object.status;
        if status.conditions.is_empty() {
            return None;
        }
        let is_inactive = object.is_discovered
            && matches!(object.state, None | Some(StreamState::Idle))
            && !is_blocked(status)
            && matches!(object.held, Some(Reason::LeaseReleased | Reason::LeaseFree));
        let stream = Self {
            object,
            status,
            is_inactive,
            skips,
            recent_skips: skips.filter(|skips| skips.are_recent(now)),
        };
        (!is_inactive
            || status.last_finished_time.is_some()
            || stream.finished_runs().is_some()
            || stream.recent_skips.is_some())
        .then_some(stream)
    }

    fn labels(&self) -> [(&'a str, &'a str); 3] {
        let metadata = &self.object.metadata;
        [
            ("namespace", metadata.namespace.as_deref().unwrap_or_default()),
            ("name", metadata.name.as_deref().unwrap_or_default()),
            ("stream", &self.object.spec.stream_name),
        ]
    }

    /// The labels of `spec.alertLabels`. The CRD ensures that their names are valid, and collide with neither `state` nor
    /// [`Self::labels`].
    fn alert_labels(&self) -> impl Iterator<Item = (&'a str, &'a str)> {
        let labels = self.object.spec.alert_labels.iter();
        labels.map(|(name, value)| (name.as_str(), value.as_str()))
    }

    /// The numbers that the chart's alerts read, by their label `state`.
    fn alert_inputs(&self, standbys: &Standbys) -> [(&'static str, Option<i64>); 9] {
        let leader = self
            .object
            .state
            .map(|state| i64::from(state != StreamState::NoLeader));
        [
            ("Leader", leader.or(self.held())),
            ("Failures", self.failures()),
            ("Lag", self.lag()),
            ("Skips", self.recent_skips.map(total)),
            ("Standbys", self.standbys(standbys)),
            ("Paused", self.paused()),
            ("TTLTooLong", self.ttl_too_long()),
            ("Transitions", self.transitions()),
            ("FinishedRuns", self.finished_runs()),
        ]
    }

    fn held(&self) -> Option<i64> {
        (!self.is_inactive).then_some(self.status.holder_identity.is_some().into())
    }

    fn failures(&self) -> Option<i64> {
        Some(self.trouble()?.0)
    }

    fn lag(&self) -> Option<i64> {
        self.status.work.as_ref()?.lag_seconds
    }

    fn paused(&self) -> Option<i64> {
        (self.object.held == Some(Reason::Paused)).then_some(1)
    }

    fn ttl_too_long(&self) -> Option<i64> {
        is_blocked(self.status).then_some(1)
    }

    fn transitions(&self) -> Option<i64> {
        self.status.lease_transitions.map(i64::from)
    }

    fn finished_runs(&self) -> Option<i64> {
        Some(self.status.work.as_ref()?.finished_runs).filter(|runs| *runs > 0)
    }

    /// The consecutive failures and their cause, if the work has failed or reports a problem. The state need not be `Failing`.
    fn trouble(&self) -> Option<(i64, Option<&'a String>)> {
        // A stream that was shut down keeps its failure count for the next leader, but must not alert.
        if matches!(self.object.state, Some(StreamState::Idle | StreamState::NoLeader)) {
            return None;
        }
        let work = self.status.work.as_ref()?;
        let cause = work.problem.as_ref().or(work.last_failure.as_ref());
        (work.failures > 0 || work.problem.is_some()).then_some((work.failures, cause))
    }

    /// Stands in for the cause of a failure. An alert shows it after "Cause:".
    fn where_to_look(&self) -> String {
        let [(_, namespace), (_, name), _] = self.labels();
        format!("see `kubectl describe csleaders {name} --namespace {namespace}`")
    }

    fn standbys(&self, standbys: &Standbys) -> Option<i64> {
        if self.is_inactive {
            return None;
        }
        let names = standbys.of(
            self.object.metadata.namespace.as_deref()?,
            &lease_name_of(&self.object.spec),
            &self.object.spec.stream_name,
        )?;
        names.len().try_into().ok()
    }
}

fn total(skips: Skips) -> i64 {
    skips.total().try_into().unwrap_or(i64::MAX)
}

fn is_blocked(status: &ChangeStreamLeaderStatus) -> bool {
    resource::reason(status, READY) == Some(Reason::TTLTooLong)
}

/// Encodes the metrics of all streams. There may be tens of thousands of streams, so series that do not apply are omitted.
struct StreamEncoder<'a, 'e> {
    encoder: DescriptorEncoder<'e>,
    streams: &'a [Stream<'a>],
    /// Whether any Pod can read the metrics. They then have no free text of a namespace: no failure message, and no reason for a pause.
    is_public: bool,
}

impl<'a> StreamEncoder<'a, '_> {
    fn locks(&mut self, standbys: &Standbys) -> fmt::Result {
        // Users alert if `stream_held` is 0.
        let held = "1 if an instance leads the stream, or else 0";
        self.gauge("stream_held", held, Stream::held)?;
        let expires = "When the lock expires if the leader does not renew it";
        self.gauge("stream_expiration_timestamp_seconds", expires, |stream| {
            Some(stream.status.expiration_time.as_ref()?.0.as_second())
        })?;
        let too_long = "1 if a crashed holder would block the stream for more than a day";
        self.gauge("stream_ttl_too_long", too_long, Stream::ttl_too_long)?;
        self.gauge("stream_paused", "1 if the stream is paused", Stream::paused)?;
        self.gauge("stream_standbys", STANDBYS_HELP, |stream| {
            stream.standbys(standbys)
        })?;
        let holder = "The instance that leads the stream";
        let is_public = self.is_public;
        self.info("stream_holder_info", holder, |stream| {
            let holder = stream.status.holder_identity.as_deref()?;
            let is_hidden = is_public && pause_reason(holder).is_some();
            Some([("holder", if is_hidden { "paused" } else { holder })])
        })?;
        let transitions = "How often the lock of the stream was acquired";
        self.counter("stream_transitions", transitions, Stream::transitions)
    }

    fn work(&mut self) -> fmt::Result {
        self.info("stream_state", "The state of the stream", |stream| {
            Some([("state", stream.object.state?.to_string())])
        })?;
        let failures = "How many leaderships in a row have failed. Absent if the work is well";
        self.gauge("stream_failures", failures, Stream::failures)?;
        let message = "The problem of the work, or else its last failure";
        let is_public = self.is_public;
        self.info("stream_failure_info", message, |stream| {
            let cause = stream.trouble()?.1?;
            let message = if is_public {
                stream.where_to_look()
            } else {
                cause.clone()
            };
            Some([("message", message)])
        })?;
        let finished = "How many leaderships have finished their work";
        self.counter("stream_finished_runs", finished, Stream::finished_runs)?;
        let last = "When a run of the job last finished";
        self.gauge("stream_last_finished_timestamp_seconds", last, |stream| {
            Some(stream.status.last_finished_time.as_ref()?.0.as_second())
        })?;
        let lag = "How far the work is behind its input";
        self.gauge("stream_lag_seconds", lag, Stream::lag)?;
        let skipped = "How many events the failure hook or the dead letters have accepted";
        self.counter("stream_skipped_events", skipped, |stream| stream.skips.map(total))?;
        let labels = "The labels for the alerts about the stream";
        self.info("stream_alert_labels", labels, |stream| {
            let labels: Vec<_> = stream.alert_labels().collect();
            (!labels.is_empty()).then_some(labels)
        })
    }

    /// Repeats other metrics with the stream's alert labels, because a query that joins labels of unknown names is too long to read.
    fn alert_inputs(&mut self, standbys: &Standbys) -> fmt::Result {
        let name = "stream_alert_input";
        let help = "The numbers that the alerts read";
        let mut family = self
            .encoder
            .encode_descriptor(name, help, None, MetricType::Gauge)?;
        for stream in self.streams {
            for (state, value) in stream.alert_inputs(standbys) {
                let Some(value) = value else { continue };
                let labels = stream.labels().into_iter().chain([("state", state)]);
                let labels: Vec<_> = labels.chain(stream.alert_labels()).collect();
                ConstGauge::new(value).encode(family.encode_family(&labels)?)?;
            }
        }
        Ok(())
    }

    fn gauge(&mut self, name: &str, help: &str, value: impl Fn(&Stream<'a>) -> Option<i64>) -> fmt::Result {
        self.family(name, help, MetricType::Gauge, |stream| {
            Some((stream.labels(), ConstGauge::new(value(stream)?)))
        })
    }

    fn counter(&mut self, name: &str, help: &str, value: impl Fn(&Stream<'a>) -> Option<i64>) -> fmt::Result {
        self.family(name, help, MetricType::Counter, |stream| {
            let value = u64::try_from(value(stream)?).unwrap_or_default();
            Some((stream.labels(), ConstCounter::new(value)))
        })
    }

    /// A gauge that is always 1, and has more labels.
    fn info<L: EncodeLabelSet>(
        &mut self,
        name: &str,
        help: &str,
        labels: impl Fn(&Stream<'a>) -> Option<L>,
    ) -> fmt::Result {
        self.family(name, help, MetricType::Gauge, |stream| {
            Some(((stream.labels(), labels(stream)?), ConstGauge::new(1_i64)))
        })
    }

    fn family<L: EncodeLabelSet, M: EncodeMetric>(
        &mut self,
        name: &str,
        help: &str,
        type_: MetricType,
        series: impl Fn(&Stream<'a>) -> Option<(L, M)>,
    ) -> fmt::Result {
        let mut family = self.encoder.encode_descriptor(name, help, None, type_)?;
        let mut series = self.streams.iter().filter_map(series);
        series.try_for_each(|(labels, metric)| metric.encode(family.encode_family(&labels)?))
    }
}
