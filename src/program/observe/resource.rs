//! Writes a stream as a `ChangeStreamLeader`, for the operator and for `status -o json`, and reads back what an operator has recorded.

use std::time::Duration;

use jiff::{SignedDuration, Timestamp};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::{self as meta, Time};
use kube::{ResourceExt, api::ListParams};
use serde::de::{
    DeserializeOwned,
    value::{Error, StrDeserializer},
};

use super::{
    conditions::{Condition, Conditions, Reason},
    observation::{End, Term, whole_seconds},
    state::StreamState,
    stream::{LeaseDetails, ObservedStream},
    timeline::Timeline,
};
use crate::{
    crd::{
        CRASH_TAKEOVER, ChangeStreamLeader, ChangeStreamLeaderSpec, ChangeStreamLeaderStatus, HELD,
        PastLeader, READY, StatusPolicy, WORKING, WorkStatus,
    },
    lock::{Holder, Message, Outcome, Phase, Ttl, WorkRecord},
};

/// The label of objects that the operator created.
pub(crate) const DISCOVERED: (&str, &str) = ("leasewarden.dev/discovered", "true");
/// The second label of objects that the operator created.
pub(crate) const MANAGED_BY: (&str, &str) = ("app.kubernetes.io/managed-by", "leasewarden");

/// Below this TTL, a status has no `expirationTime`. It would have to be written every second or two.
const SHORTEST_TTL: Duration = Duration::from_secs(3);

/// Whether the operator created this object, and no person has [adopted](is_adopted) it.
pub(crate) fn is_discovered(object: &ChangeStreamLeader) -> bool {
    has_label(object, DISCOVERED) && !is_adopted(object)
}

pub(crate) fn has_label(object: &ChangeStreamLeader, (key, value): (&str, &str)) -> bool {
    object.labels().get(key).is_some_and(|found| found == value)
}

/// Whether somebody has changed the object's spec, or has applied a spec, even an identical one. The operator does neither. Labels,
/// annotations and finalizers alone do not count, because some controllers add them to all objects.
fn is_adopted(object: &ChangeStreamLeader) -> bool {
    let metadata = &object.metadata;
    // A deletion that waits for a finalizer counts as a generation too.
    let is_changed = metadata.generation > Some(1 + i64::from(metadata.deletion_timestamp.is_some()));
    let is_applied_by_server = object.managed_fields().iter().any(|owner| {
        let fields = owner.fields_v1.as_ref();
        owner.operation.as_deref() == Some("Apply")
            && fields.is_some_and(|fields| fields.0.get("f:spec").is_some())
    });
    let is_applied_by_client = object
        .annotations()
        .contains_key("kubectl.kubernetes.io/last-applied-configuration");
    // Helm 3 uses neither server-side nor client-side apply, so detect it by the `managed-by` label.
    let has_other_manager = object
        .labels()
        .get(MANAGED_BY.0)
        .is_some_and(|manager| manager != MANAGED_BY.1);
    // `spec.paused` counts too, because a copy of a discovered object, as in a rebuilt cluster, keeps the operator's labels.
    let is_paused = object.spec.paused.is_some();
    is_changed || is_paused || is_applied_by_server || is_applied_by_client || has_other_manager
}

pub(crate) fn lease_name_of(spec: &ChangeStreamLeaderSpec) -> String {
    spec.lease_name
        .clone()
        .unwrap_or_else(|| crate::lease::lease_name(&spec.stream_name))
}

/// Lists only the objects of this stream.
pub(crate) fn of_stream(name: &str) -> ListParams {
    let name = name.replace('\\', r"\\").replace(',', r"\,").replace('=', r"\=");
    ListParams::default().fields(&format!("spec.streamName={name}"))
}

/// Reads a stream back from the status of its object. Call [`observe_lease`](ObservedStream::observe_lease) next, to bring it up to date.
pub(crate) fn recorded(object: &ChangeStreamLeader) -> ObservedStream {
    let none = ChangeStreamLeaderStatus::default();
    let status = object.status.as_ref().unwrap_or(&none);
    recorded_in(object.namespace(), &object.spec, status, !is_discovered(object))
}

/// Like [`recorded`], but takes the parts of an object.
pub(crate) fn recorded_in(
    namespace: Option<String>,
    spec: &ChangeStreamLeaderSpec,
    status: &ChangeStreamLeaderStatus,
    is_declared: bool,
) -> ObservedStream {
    let leader = status.holder_identity.clone().map(|holder| Term {
        holder,
        transitions: status.lease_transitions,
        token: status.fencing_token,
        from: status.acquire_time.as_ref().map(|time| time.0),
        end: None,
    });
    ObservedStream {
        name: spec.stream_name.clone(),
        phase: leader
            .as_ref()
            .map_or_else(Phase::default, |leader| Phase::of(&leader.holder, None, None)),
        timeline: Timeline {
            leader,
            past: status.history.iter().map(term).collect(),
            record: status.lease_uid.clone(),
        },
        // Restore only the counts. They may prove the outcome of a leadership whose end the operator missed.
        work: status.work.as_ref().map(|work| {
            Box::new(WorkRecord {
                failures: work.failures.try_into().unwrap_or(u32::MAX),
                finished: work.finished_runs.try_into().unwrap_or(u32::MAX),
                ..WorkRecord::default()
            })
        }),
        last_finished: status.last_finished_time.as_ref().map(|time| time.0),
        overdue_at: (state(status) == Some(StreamState::Overdue)).then_some(Timestamp::MIN),
        is_declared,
        details: Some(Box::new(LeaseDetails {
            namespace: namespace.unwrap_or_default(),
            lease_name: lease_name_of(spec),
            version: version(status),
            conditions: Conditions {
                ready: condition(status, READY),
                held: condition(status, HELD),
                working: condition(status, WORKING),
            },
            ..LeaseDetails::default()
        })),
        ..ObservedStream::default()
    }
}

/// The resourceVersion of the Lease that a status shows.
pub(crate) fn version(status: &ChangeStreamLeaderStatus) -> Option<u64> {
    status.lease_resource_version.as_ref()?.parse().ok()
}

pub(crate) fn reason(status: &ChangeStreamLeaderStatus, type_: &str) -> Option<Reason> {
    variant(&status.condition(type_)?.reason)
}

/// The state that a status shows. `None` without the condition `Working`, as in the format of commit bb5ed98e.
pub(crate) fn state(status: &ChangeStreamLeaderStatus) -> Option<StreamState> {
    variant(&status.condition(WORKING)?.reason)
}

pub(crate) fn condition(status: &ChangeStreamLeaderStatus, type_: &str) -> Option<Condition> {
    let stored = status.condition(type_)?;
    Some(Condition {
        is_true: stored.status.to_lowercase().parse().ok(),
        reason: reason(status, type_),
        message: stored.message.clone().into(),
        since: stored.last_transition_time.0,
    })
}

fn term(past: &PastLeader) -> Term {
    let outcome = |name: &str| variant(&name.to_lowercase()).unwrap_or(Outcome::Unknown);
    Term {
        holder: past.holder_identity.clone(),
        transitions: past.lease_transitions,
        token: past.fencing_token,
        from: past.from.as_ref().map(|time| time.0),
        end: Some(End {
            is_freed: false,
            how: past.ended,
            at: past.to.as_ref().map(|time| time.0),
            crash_reason: past.crash_reason.clone(),
            outcome: past.outcome.as_deref().map(outcome),
            failure: past.failure.as_deref().map(Message::new),
        }),
    }
}

/// The variant of an enum that has this name.
fn variant<T: DeserializeOwned>(name: &str) -> Option<T> {
    T::deserialize(StrDeserializer::<Error>::new(name)).ok()
}

/// An object without a status, for this stream and its Lease.
pub(crate) fn new_object(namespace: &str, name: &str, stream: &str, lease_name: &str) -> ChangeStreamLeader {
    let mut object = ChangeStreamLeader::new(name, ChangeStreamLeaderSpec::new(stream));
    object.metadata.namespace = Some(namespace.to_owned());
    object.spec.lease_name = Some(lease_name.to_owned());
    object
}

/// The object that `kubectl get csleaders` would show if an operator had just updated it. `None` outside Kubernetes.
pub(crate) fn object(stream: &ObservedStream) -> serde_json::Result<Option<ChangeStreamLeader>> {
    let Some(details) = &stream.details else {
        return Ok(None);
    };
    let lease_name = &details.lease_name;
    let mut object = match &details.object {
        Some(stored) => serde_json::from_str(stored)?,
        None => new_object(&details.namespace, lease_name, &stream.name, lease_name),
    };
    let unmet_pause = (object.spec.paused.is_some() && stream.pause().is_none()).then(|| {
        let text = "spec.paused is not in effect. Only the operator knows why: `kubectl describe csleaders` shows its answer.";
        let ready = details.conditions.ready.as_ref();
        Condition::new(Reason::Pausing, text, ready.map_or(details.observed_at, |ready| ready.since))
    });
    let choices = StatusChoices {
        generation: object.metadata.generation,
        policy: StatusPolicy::Full,
        expiry: expiry(stream, StatusPolicy::Full),
        unmet_pause,
        crash_takeover: None,
    };
    object.status = Some(status(stream, choices));
    Ok(Some(object))
}

/// The parts of a status that its writer chooses.
pub(crate) struct StatusChoices {
    pub(crate) generation: Option<i64>,
    pub(crate) policy: StatusPolicy,
    pub(crate) expiry: Expiry,
    /// Replaces the condition `Ready`, if the Lease differs from `spec.paused`.
    pub(crate) unmet_pause: Option<Condition>,
    pub(crate) crash_takeover: Option<Condition>,
}

/// The fields `expirationTime` and `expires`.
#[derive(Default)]
pub(crate) struct Expiry {
    pub(crate) time: Option<Time>,
    pub(crate) text: Option<String>,
}

/// When the lock expires. The text stays true after a renewal, such as "within 15s".
pub(crate) fn expiry(stream: &ObservedStream, policy: StatusPolicy) -> Expiry {
    let Some((leader, lease)) = stream.leader().zip(stream.lease()) else {
        return Expiry::default();
    };
    let ttl = lease.lock.ttl.or(lease.duration);
    if ttl.is_some_and(|ttl| Holder::of(&leader.holder).is_endless_pause(ttl)) {
        let text = Some("never".to_owned());
        return Expiry { time: None, text };
    }
    let is_watched = lease.is_labelled() || lease.foreign.is_some();
    let has_time = policy == StatusPolicy::Full && ttl >= Some(SHORTEST_TTL) && is_watched;
    Expiry {
        time: stream.expires_at.filter(|_| has_time).map(time),
        text: Some(within(lease.duration)),
    }
}

/// The status that shows `stream`. This does not escape its holders.
pub(crate) fn status(stream: &ObservedStream, choices: StatusChoices) -> ChangeStreamLeaderStatus {
    let (leader, lease) = (stream.leader(), stream.lease());
    let own_lease = lease.filter(|lease| lease.may_lock(&stream.name));
    ChangeStreamLeaderStatus {
        conditions: conditions(stream, &choices).unwrap_or_default(),
        observed_generation: choices.generation,
        lease_name: stream.lease_name().map(str::to_owned),
        holder_identity: stream.holder().map(str::to_owned),
        acquire_time: leader.and_then(|leader| leader.from).map(time),
        lease_duration_seconds: own_lease.and_then(|lease| lease.duration?.as_secs().try_into().ok()),
        lease_transitions: leader
            .and_then(|leader| leader.transitions)
            .or_else(|| own_lease?.transitions),
        expiration_time: choices.expiry.time,
        expires: choices.expiry.text,
        fencing_token: stream.token(),
        lease_uid: lease.and_then(ResourceExt::uid),
        lease_resource_version: lease.map(|lease| lease.version.to_string()),
        work: stream.work.as_deref().map(|record| work(record, choices.policy)),
        last_finished_time: stream.last_finished.map(time),
        history: stream.timeline.past.iter().filter_map(past_leader).collect(),
    }
}

fn conditions(stream: &ObservedStream, choices: &StatusChoices) -> Option<Vec<meta::Condition>> {
    let details = stream.details.as_ref()?;
    let Conditions { ready, held, working } = &details.conditions;
    // The message of `Working` is the column WHY. It repeats an unmet pause, because the table has no column for `Ready`.
    let skips = stream.skips_note(details.observed_at, choices.policy == StatusPolicy::Full);
    let pause = choices.unmet_pause.as_ref();
    let more_why = skips + &pause.map_or_default(|pause| format!(" {}", pause.message));
    let stored = |type_: &str, condition: Option<&Condition>, more: &str| {
        condition.map(|condition| meta::Condition {
            type_: type_.to_owned(),
            status: truth(condition.is_true).to_owned(),
            reason: condition.reason.as_ref().map_or_default(Reason::to_string),
            message: format!("{}{more}", condition.message),
            observed_generation: choices.generation,
            last_transition_time: Time(condition.since),
        })
    };
    let conditions = [
        stored(READY, pause.or(ready.as_ref()), ""),
        stored(HELD, held.as_ref(), ""),
        stored(WORKING, working.as_ref(), &more_why),
        stored(CRASH_TAKEOVER, choices.crash_takeover.as_ref(), ""),
    ];
    Some(conditions.into_iter().flatten().collect())
}

/// The longest time that a lock can have left. Without a TTL in the Lease, standbys assume the default.
fn within(ttl: Option<Duration>) -> String {
    let ttl =
        SignedDuration::try_from(ttl.unwrap_or(Ttl::DEFAULT.as_duration())).unwrap_or(SignedDuration::MAX);
    format!("within {}", format!("{ttl:#}").replace(' ', ""))
}

pub(crate) fn work(record: &WorkRecord, policy: StatusPolicy) -> WorkStatus {
    let number = |number: u64| i64::try_from(number).unwrap_or(i64::MAX);
    WorkStatus {
        failures: record.failures.into(),
        last_failure: record.failure.clone().map(Into::into),
        problem: record.problem.clone().map(Into::into),
        finished_runs: record.finished.into(),
        watchdog_seconds: record.watchdog_ms.map(|ms| number(ms.div_ceil(1000))),
        lag_seconds: record.lag_s.filter(|_| policy == StatusPolicy::Full).map(number),
    }
}

fn past_leader(term: &Term) -> Option<PastLeader> {
    let end = term.end.as_ref()?;
    Some(PastLeader {
        holder_identity: term.holder.clone(),
        lease_transitions: term.transitions,
        fencing_token: term.token,
        from: term.from.map(time),
        to: end.at.map(time),
        ended: end.how,
        crash_reason: end.crash_reason.clone(),
        outcome: end.outcome.map(|outcome| outcome.name().to_owned()),
        failure: end.failure.clone().map(Into::into),
    })
}

fn truth(is_true: Option<bool>) -> &'static str {
    match is_true {
        Some(true) => "True",
        Some(false) => "False",
        None => "Unknown",
    }
}

fn time(at: Timestamp) -> Time {
    Time(whole_seconds(at))
}
