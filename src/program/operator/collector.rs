//! The metrics of streams. They are read from the statuses when Prometheus asks, so there is nothing to keep up to date.

use std::{collections::BTreeSet, fmt, sync::Arc};

use jiff::Timestamp;
use prometheus_client::{
    collector::Collector,
    encoding::{DescriptorEncoder, EncodeLabelSet, EncodeMetric},
    metrics::{MetricType, counter::ConstCounter, gauge::ConstGauge},
};

use super::{
    cached_object::CachedObject,
    controller::{Controller, Controllers},
};
use crate::{
    crd::READY,
    lock::{Holder, Skips},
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

impl fmt::Debug for Controllers {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Controllers").finish_non_exhaustive()
    }
}

impl Collector for Controllers {
    fn encode(&self, mut encoder: DescriptorEncoder<'_>) -> fmt::Result {
        let version = [("version", env!("CARGO_PKG_VERSION")), ("revision", REVISION)];
        let help = "The build of the operator";
        gauges(&mut encoder, "build_info", help, [(version, 1)])?;

        let failing = self.context.requests.failing();
        let failing: BTreeSet<_> = failing
            .iter()
            .map(|kind| ([("verb", kind.verb), ("resource", &kind.resource)], 1))
            .collect();
        let help = "1 if the last request of this kind failed";
        gauges(&mut encoder, "request_failing", help, failing)?;

        let help = "1 if this replica writes the statuses";
        let family = encoder.encode_descriptor("operator_leader", help, None, MetricType::Gauge)?;
        ConstGauge::new(i64::from(self.are_writing())).encode(family)?;
        if !self.are_writing() {
            return Ok(());
        }
        let now = self.context.connection.now();
        let notes = self.all.iter().flat_map(|controller| controller.leases.notes());
        let standbys = Standbys::of_leases(&Vec::from_iter(notes), now);
        let objects: Vec<_> = self.all.iter().map(|own| (own, own.objects.state())).collect();
        let mut streams = Vec::new();
        for (controller, objects) in &objects {
            let stream = |object| Stream::new(object, skips(controller, object), &standbys, now);
            streams.extend(objects.iter().map(Arc::as_ref).filter_map(stream));
        }
        let mut page = StreamEncoder {
            encoder,
            streams: &streams,
        };
        page.encode(!self.context.args.metrics_secure)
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

/// The numbers of one stream. There may be tens of thousands of streams, so a number that does not apply is `None`, and has no series.
struct Stream<'a> {
    object: &'a CachedObject,
    labels: [(&'a str, &'a str); 3],
    held: Option<i64>,
    paused: Option<i64>,
    ttl_too_long: Option<i64>,
    standbys: Option<i64>,
    transitions: Option<i64>,
    finished_runs: Option<i64>,
    lag: Option<i64>,
    /// The consecutive failures, if the work has failed or reports a problem. The state need not be `Failing`.
    failures: Option<i64>,
    cause: Option<&'a str>,
    skips: Option<i64>,
    /// `skips`, if the last event was skipped recently.
    recent_skips: Option<i64>,
}

impl<'a> Stream<'a> {
    /// `None` if the stream has no metrics.
    fn new(
        object: &'a CachedObject,
        skips: Option<Skips>,
        standbys: &Standbys,
        now: Timestamp,
    ) -> Option<Self> {
        let (status, stream) = (&object.status, object.spec.stream_name.as_str());
        // Until the operator writes it, the status is the CRD's default.
        if status.conditions.is_empty() || object.is_informational() {
            return None;
        }
        let (namespace, name) = (
            object.metadata.namespace.as_deref()?,
            object.metadata.name.as_deref()?,
        );
        let is_blocked = resource::reason(status, READY) == Some(Reason::TTLTooLong);
        // The lock is free, and no leader is expected. The author of a declared object always expects one.
        let is_inactive = object.is_discovered
            && matches!(object.state, None | Some(StreamState::Idle))
            && !is_blocked
            && matches!(object.held, Some(Reason::LeaseReleased | Reason::LeaseFree));
        let work = status.work.as_ref();
        // A stream that was shut down keeps its failure count for the next leader, but must not alert.
        let is_shut_down = matches!(object.state, Some(StreamState::Idle | StreamState::NoLeader));
        let trouble = work.filter(|work| !is_shut_down && (work.failures > 0 || work.problem.is_some()));
        let total = |skips: Skips| skips.total().try_into().unwrap_or(i64::MAX);
        let standbys = standbys.of(namespace, &lease_name_of(&object.spec), stream);
        let stream = Self {
            object,
            labels: [("namespace", namespace), ("name", name), ("stream", stream)],
            held: (!is_inactive).then_some(status.holder_identity.is_some().into()),
            paused: (object.held == Some(Reason::Paused)).then_some(1),
            ttl_too_long: is_blocked.then_some(1),
            standbys: standbys
                .filter(|_| !is_inactive)
                .and_then(|names| names.len().try_into().ok()),
            transitions: status.lease_transitions.map(i64::from),
            finished_runs: work.map(|work| work.finished_runs).filter(|runs| *runs > 0),
            lag: work.and_then(|work| work.lag_seconds),
            failures: trouble.map(|work| work.failures),
            cause: trouble.and_then(|work| work.problem.as_deref().or(work.last_failure.as_deref())),
            skips: skips.map(total),
            recent_skips: skips.filter(|skips| skips.are_recent(now)).map(total),
        };
        // A job between two runs keeps its series, so that its counters continue, and so does a stream with recent skips.
        let is_job = status.last_finished_time.is_some() || stream.finished_runs.is_some();
        (!is_inactive || is_job || stream.recent_skips.is_some()).then_some(stream)
    }

    /// The labels of `spec.alertLabels`. The CRD ensures that their names are valid, and collide with neither `state` nor `labels`.
    fn alert_labels(&self) -> Vec<(&'a str, &'a str)> {
        let labels = self.object.spec.alert_labels.iter();
        labels.map(|(name, value)| (&**name, &**value)).collect()
    }

    /// The numbers that the chart's alerts read. They repeat other metrics with the stream's alert labels, because a query that joins
    /// labels of unknown names is too long to read.
    fn alert_inputs(&self) -> impl Iterator<Item = (Vec<(&'a str, &'a str)>, i64)> {
        let state = self.object.state;
        let leader = state.map(|state| i64::from(state != StreamState::NoLeader));
        let inputs = [
            ("Leader", leader.or(self.held)),
            ("Failures", self.failures),
            ("Lag", self.lag),
            ("Skips", self.recent_skips),
            ("Standbys", self.standbys),
            ("Paused", self.paused),
            ("TTLTooLong", self.ttl_too_long),
            ("Transitions", self.transitions),
            ("FinishedRuns", self.finished_runs),
        ];
        let labels = |state| [&self.labels[..], &[("state", state)], &self.alert_labels()].concat();
        inputs
            .into_iter()
            .filter_map(move |(state, value)| value.map(|value| (labels(state), value)))
    }
}

/// Encodes the metrics of all streams.
struct StreamEncoder<'a, 'e> {
    encoder: DescriptorEncoder<'e>,
    streams: &'a [Stream<'a>],
}

impl<'a> StreamEncoder<'a, '_> {
    /// If any Pod can read the metrics, they have no free text of a namespace: no failure message, and no reason for a pause.
    fn encode(&mut self, is_public: bool) -> fmt::Result {
        // Users alert if `stream_held` is 0.
        let held = "1 if an instance leads the stream, or else 0";
        self.gauge("stream_held", held, |stream| stream.held)?;
        let expires = "When the lock expires if the leader does not renew it";
        self.gauge("stream_expiration_timestamp_seconds", expires, |stream| {
            Some(stream.object.status.expiration_time.as_ref()?.0.as_second())
        })?;
        let too_long = "1 if a crashed holder would block the stream for more than a day";
        self.gauge("stream_ttl_too_long", too_long, |stream| stream.ttl_too_long)?;
        let paused = "1 if the stream is paused";
        self.gauge("stream_paused", paused, |stream| stream.paused)?;
        self.gauge("stream_standbys", STANDBYS_HELP, |stream| stream.standbys)?;
        let holder = "The instance that leads the stream";
        self.info("stream_holder_info", holder, |stream| {
            let holder = stream.object.status.holder_identity.as_deref()?;
            let is_hidden = is_public && Holder::of(holder).is_pause();
            Some([("holder", if is_hidden { "paused" } else { holder })])
        })?;
        let transitions = "How often the lock of the stream was acquired";
        self.counter("stream_transitions", transitions, |stream| stream.transitions)?;

        self.info("stream_state", "The state of the stream", |stream| {
            Some([("state", stream.object.state?.to_string())])
        })?;
        let failures = "How many leaderships in a row have failed. Absent if the work is well";
        self.gauge("stream_failures", failures, |stream| stream.failures)?;
        let message = "The problem of the work, or else its last failure";
        self.info("stream_failure_info", message, |stream| {
            let cause = stream.cause?.to_owned();
            let [(_, namespace), (_, name), _] = stream.labels;
            // An alert shows this after "Cause:".
            let hint = format!("see `kubectl describe csleaders {name} --namespace {namespace}`");
            Some([("message", if is_public { hint } else { cause })])
        })?;
        let finished = "How many leaderships have finished their work";
        self.counter("stream_finished_runs", finished, |stream| stream.finished_runs)?;
        let last = "When a run of the job last finished";
        self.gauge("stream_last_finished_timestamp_seconds", last, |stream| {
            Some(stream.object.status.last_finished_time.as_ref()?.0.as_second())
        })?;
        let lag = "How far the work is behind its input";
        self.gauge("stream_lag_seconds", lag, |stream| stream.lag)?;
        let skipped = "How many events the failure hook or the dead letters have accepted";
        self.counter("stream_skipped_events", skipped, |stream| stream.skips)?;

        let labels = "The labels for the alerts about the stream";
        self.info("stream_alert_labels", labels, |stream| {
            Some(stream.alert_labels()).filter(|labels| !labels.is_empty())
        })?;
        let numbers = "The numbers that the alerts read";
        let inputs = self.streams.iter().flat_map(Stream::alert_inputs);
        gauges(&mut self.encoder, "stream_alert_input", numbers, inputs)
    }

    fn gauge(&mut self, name: &str, help: &str, value: impl Fn(&Stream<'a>) -> Option<i64>) -> fmt::Result {
        let series = |stream: &Stream<'a>| Some((stream.labels, value(stream)?));
        let series = self.streams.iter().filter_map(series);
        gauges(&mut self.encoder, name, help, series)
    }

    /// A gauge that is always 1, and has more labels.
    fn info<L>(&mut self, name: &str, help: &str, labels: impl Fn(&Stream<'a>) -> Option<L>) -> fmt::Result
    where
        L: EncodeLabelSet,
    {
        let series = |stream: &Stream<'a>| Some(((stream.labels, labels(stream)?), 1));
        let series = self.streams.iter().filter_map(series);
        gauges(&mut self.encoder, name, help, series)
    }

    fn counter(&mut self, name: &str, help: &str, value: impl Fn(&Stream<'a>) -> Option<i64>) -> fmt::Result {
        let mut family = self
            .encoder
            .encode_descriptor(name, help, None, MetricType::Counter)?;
        for stream in self.streams {
            let Some(value) = value(stream) else { continue };
            let counter = ConstCounter::new(u64::try_from(value).unwrap_or_default());
            counter.encode(family.encode_family(&stream.labels)?)?;
        }
        Ok(())
    }
}

fn gauges(
    encoder: &mut DescriptorEncoder<'_>,
    name: &str,
    help: &str,
    series: impl IntoIterator<Item = (impl EncodeLabelSet, i64)>,
) -> fmt::Result {
    let mut family = encoder.encode_descriptor(name, help, None, MetricType::Gauge)?;
    let mut series = series.into_iter();
    series.try_for_each(|(labels, value)| ConstGauge::new(value).encode(family.encode_family(&labels)?))
}
