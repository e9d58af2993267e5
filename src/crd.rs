//! The resource `ChangeStreamLeader`. It shows the leader of a stream in `kubectl get csleaders`.
//!
//! The operator writes its status. The lock is the Lease that `status.leaseName` names, and only `spec.paused` has an effect on that.
//!
//! This prints who leads each stream:
//!
//! ```no_run
//! # async fn example() -> Result<(), Box<dyn std::error::Error>> {
//! use leasewarden::{cluster, crd::ChangeStreamLeader, kube::{Api, Client, api::ListParams}};
//!
//! let client = Client::try_from(cluster::config().await?)?;
//! let streams: Api<ChangeStreamLeader> = Api::default_namespaced(client);
//! for stream in streams.list(&ListParams::default()).await? {
//!     let leader = stream.status.and_then(|status| status.holder_identity);
//!     println!("{}: {}", stream.spec.stream_name, leader.as_deref().unwrap_or("nobody"));
//! }
//! # Ok(()) }
//! ```
//!
//! [The ChangeStreamLeader resource](https://github.com/leasewarden/leasewarden/blob/main/docs/status.md) explains the fields and
//! conditions.

// `kubectl explain csleaders` prints the comments of the fields. `leasewarden crd` prints the definition, which is also in `crds/`.

// The derive repeats the structs inside functions, where `pub` has no effect.
#![allow(unreachable_pub)]
// kubectl prints the comments, and backticks would make its text harder to read. Clippy mistakes the columns for a repeated attribute.
#![allow(clippy::doc_markdown, clippy::duplicated_attributes)]

use std::collections::BTreeMap;

use k8s_openapi::apiextensions_apiserver::pkg::apis::apiextensions::v1::CustomResourceDefinition;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::{Condition, Time};
use kube::{CustomResource, CustomResourceExt, KubeSchema};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// The condition that says whether the Lease can be used and shown.
pub const READY: &str = "Ready";
/// The condition that says whether an instance leads the stream.
pub const HELD: &str = "Held";
/// The condition that says whether the work gets done. Its reason is the state of the stream, and it is only true for `Leading`.
pub const WORKING: &str = "Working";
/// The condition that says whether the operator releases the lock as soon as the leader has crashed. It may be absent if the leader has not
/// asked for that.
pub const CRASH_TAKEOVER: &str = "CrashTakeover";
/// How many past leaderships a status keeps.
pub const HISTORY_MAX: usize = 10;

/// The message for a text with a control character. The usual one is the line break at the end of a YAML block.
const ONE_LINE: &str =
    "the text must be one line, without control characters: in YAML, write >- instead of > or |";

/// The stream whose leader is shown.
// Both names are immutable. Otherwise, one history could mix the leaders of two streams.
#[derive(CustomResource, KubeSchema, Serialize, Deserialize, Clone, Debug, PartialEq, Eq)]
#[kube(
    group = "leasewarden.dev",
    version = "v1beta1",
    kind = "ChangeStreamLeader",
    plural = "changestreamleaders",
    singular = "changestreamleader",
    shortname = "csleaders",
    // OpenShift Hive uses this name for its ClusterSyncLease.
    shortname = "csl",
    namespaced,
    status = "ChangeStreamLeaderStatus",
    derive = "PartialEq",
    doc = "Shows which instance leads a stream, since when, and until when. The lock itself is a Lease. To change the leader, stop or start instances.",
    selectable = ".spec.streamName",
    selectable = ".status.holderIdentity",
    printcolumn(
        name = "Holder",
        type_ = "string",
        json_path = ".status.holderIdentity",
        description = "The instance that leads. Empty if none does"
    ),
    printcolumn(
        name = "Held",
        type_ = "string",
        json_path = r#".status.conditions[?(@.type=="Held")].status"#,
        description = "Whether an instance leads: True, False or Unknown"
    ),
    printcolumn(
        name = "Since",
        type_ = "date",
        json_path = ".status.acquireTime",
        description = "How long this instance has led"
    ),
    // Not a date, because kubectl prints a date in the future as <invalid>. One field, because Lens, Headlamp, Rancher and
    // OpenShift evaluate the path themselves, and show nothing for a union such as `['a','b']`.
    printcolumn(
        name = "Expires",
        type_ = "string",
        json_path = ".status.expires",
        description = "When the lock expires unless it is renewed: a time (UTC), or else a limit such as within 15s"
    ),
    printcolumn(
        name = "State",
        type_ = "string",
        json_path = r#".status.conditions[?(@.type=="Working")].reason"#,
        description = "Whether the work gets done: Leading, Idle, Paused, Overdue, Failing or NoLeader"
    ),
    printcolumn(name = "Age", type_ = "date", json_path = ".metadata.creationTimestamp"),
    printcolumn(
        name = "Lease",
        type_ = "string",
        json_path = ".status.leaseName",
        priority = 1,
        description = "The Lease that is the lock"
    ),
    printcolumn(
        name = "TTL",
        type_ = "integer",
        json_path = ".status.leaseDurationSeconds",
        priority = 1,
        description = "How many seconds the lock stays held after its last renewal"
    ),
    printcolumn(
        name = "Transitions",
        type_ = "integer",
        json_path = ".status.leaseTransitions",
        priority = 1,
        description = "How often the lock was acquired"
    ),
    printcolumn(
        name = "Token",
        type_ = "integer",
        json_path = ".status.fencingToken",
        priority = 1,
        description = "The fencing token of this leadership"
    ),
    printcolumn(
        name = "Reason",
        type_ = "string",
        json_path = r#".status.conditions[?(@.type=="Held")].reason"#,
        priority = 1,
        description = "Why the stream has a leader or not"
    ),
    printcolumn(
        name = "Lag",
        type_ = "integer",
        json_path = ".status.work.lagSeconds",
        priority = 1,
        description = "About how many seconds the work is behind its input"
    ),
    printcolumn(
        name = "Finished",
        type_ = "date",
        json_path = ".status.lastFinishedTime",
        priority = 1,
        description = "How long ago a run of the job last finished"
    ),
    printcolumn(
        name = "Why",
        type_ = "string",
        json_path = r#".status.conditions[?(@.type=="Working")].message"#,
        priority = 1,
        description = "Why the stream is in its state"
    )
)]
#[serde(rename_all = "camelCase")]
#[x_kube(
    validation = Rule::new("has(self.leaseName) == has(oldSelf.leaseName) && (!has(self.leaseName) || self.leaseName == oldSelf.leaseName)")
        .message("leaseName cannot be changed: delete this object and create another")
        .field_path(".leaseName")
)]
#[non_exhaustive]
pub struct ChangeStreamLeaderSpec {
    /// The name of the stream, exactly as the instances use it. Upper and lower case matter. It has at most 1024 bytes and no
    /// control characters. It cannot be changed.
    #[schemars(length(min = 1, max = 1024))]
    #[x_kube(
        validation = Rule::new(r"!self.matches(r'\p{Cc}')").message(ONE_LINE),
        validation = Rule::new("self == oldSelf").message("streamName cannot be changed: delete this object and create another"),
        validation = Rule::new("size(bytes(self)) <= 1024").message("streamName must be at most 1024 bytes long")
    )]
    pub stream_name: String,

    /// The name of the Lease that is the stream's lock, in the same namespace. Set it only if the instances use a name prefix or
    /// another name than the default, which they derive from the stream's name. It cannot be changed.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(
        length(min = 1, max = 253),
        regex(pattern = r"^[a-z0-9]([-a-z0-9]*[a-z0-9])?(\.[a-z0-9]([-a-z0-9]*[a-z0-9])?)*$")
    )]
    pub lease_name: Option<String>,

    /// When the status is written. Default: what the operator is set to, which is Full unless somebody has changed it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub status_policy: Option<StatusPolicy>,

    /// Labels for the alerts about this stream, such as team: shop, so that they reach its team. There can be 16. A name is a
    /// Prometheus label name of at most 63 characters. A value has 1 to 256 characters, and no control characters.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    #[schemars(extend(
        "maxProperties" = 16,
        "additionalProperties" = {"type": "string", "minLength": 1, "maxLength": 256}
    ))]
    #[x_kube(
        validation = Rule::new(r"self.all(name, !self[name].matches(r'\p{Cc}'))").message(ONE_LINE),
        validation = Rule::new("self.all(name, name.matches('^[a-zA-Z_][a-zA-Z0-9_]{0,62}$'))")
            .message("a label name must have at most 63 letters, digits and underscores, and must not begin with a digit"),
        validation = Rule::new(
            "self.all(name, !name.startsWith('__') && !(name in ['namespace', 'name', 'stream', 'state', 'alertname', 'severity', \
             'job', 'instance', 'pod', 'container', 'endpoint']))"
        )
        .message(
            "namespace, name, stream, state, alertname, severity, job, instance, pod, container, endpoint and names that begin with __ \
             are reserved: choose another label name"
        )
    )]
    pub alert_labels: BTreeMap<String, String>,

    /// Keeps all instances from leading, until you remove this field or delete this object. The leader is asked to stop, so work
    /// may run until the condition Working says Paused. Ready is False until then. If pauses are not enabled in the
    /// namespace, the message of Ready says how to enable them.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub paused: Option<Pause>,
}

/// Keeps all instances from leading, until you remove this field or delete this object.
#[derive(KubeSchema, Serialize, Deserialize, Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Pause {
    /// Why the stream is paused, for others to read. One line of at most 500 bytes.
    #[schemars(length(min = 1, max = 500))]
    #[x_kube(
        validation = Rule::new(r"!self.matches(r'\p{Cc}')").message(ONE_LINE),
        validation = Rule::new("size(bytes(self)) <= 500").message("reason must be at most 500 bytes long"),
        validation = Rule::new("size(self.trim()) > 0").message("reason must not be blank")
    )]
    pub reason: String,
}

impl Pause {
    /// A pause for this reason.
    pub fn new(reason: impl Into<String>) -> Self {
        Self {
            reason: reason.into(),
        }
    }
}

impl ChangeStreamLeaderSpec {
    /// Shows the leader of `stream`, with the defaults for all else.
    pub fn new(stream: impl Into<String>) -> Self {
        Self {
            stream_name: stream.into(),
            lease_name: None,
            status_policy: None,
            alert_labels: BTreeMap::new(),
            paused: None,
        }
    }
}

// `kubectl explain` prints this text for the field.
/// When the status is written. Full: on every change of leadership or state, and in between to keep expirationTime and the lag up
/// to date. TransitionsOnly: only on changes of leadership or state, and without expirationTime and the lag.
#[derive(Serialize, Deserialize, JsonSchema, Clone, Copy, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub enum StatusPolicy {
    /// On every change of leadership or state, and in between to keep `expirationTime` and the lag up to date.
    #[default]
    Full,
    /// Only on changes of leadership or state.
    TransitionsOnly,
}

/// The leader of the stream, as the operator saw it last. All times are in UTC and have whole seconds.
#[derive(KubeSchema, Serialize, Deserialize, Clone, Debug, Default, PartialEq)]
#[serde(rename_all = "camelCase")]
// Helm and Flux (kstatus) take an object without a status for ready. They wait while observedGeneration differs from the generation.
#[schemars(extend("default" = {"observedGeneration": -1}))]
#[non_exhaustive]
pub struct ChangeStreamLeaderStatus {
    /// The metadata.generation of this object that the status belongs to. -1 until an operator has written the status.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub observed_generation: Option<i64>,

    /// The name of the Lease that is the stream's lock, in the same namespace.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub lease_name: Option<String>,

    /// The id of the instance that leads. Absent if none does. An id of more than 1024 bytes is shortened.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub holder_identity: Option<String>,

    /// When this instance became the leader. Absent if none leads.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub acquire_time: Option<Time>,

    /// The TTL: how many seconds the lock stays held after its last renewal. A released Lease has 1.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub lease_duration_seconds: Option<i32>,

    /// How often the lock was acquired since the Lease was created.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub lease_transitions: Option<i32>,

    /// The instance leads at least until this time, and longer if it renews the lock. If this time has passed and Held is True, the
    /// operator is down. Absent if no instance leads, for a pause without an end, with statusPolicy TransitionsOnly, for a TTL below
    /// 3 seconds, and if there are too many streams to keep it up to date for all.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub expiration_time: Option<Time>,

    /// The column EXPIRES: the expirationTime, or else words that stay true after a renewal, such as within 15s, or never for a pause without
    /// an end. Absent if the lock is not held. Scripts should read expirationTime.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub expires: Option<String>,

    /// The fencing token of this leadership. Each later leadership has a higher one. Absent if no instance leads, and for leaders
    /// of other tools, which have no token.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub fencing_token: Option<i64>,

    /// The uid of the Lease that this status shows.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub lease_uid: Option<String>,

    /// The metadata.resourceVersion of the Lease that this status shows.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub lease_resource_version: Option<String>,

    /// The report of the present or the last leader about its work. Absent if it reports nothing, as with other tools.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub work: Option<WorkStatus>,

    /// When a run of the job last finished, by the clock of its leader. Failed and interrupted runs do not count. Absent until the first one.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub last_finished_time: Option<Time>,

    /// The last 10 leaderships before the present one, the latest first. Gaps in leaseTransitions are leaderships that were too
    /// short for the operator to see.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[schemars(length(max = 10))]
    #[x_kube(merge_strategy = ListMerge::Atomic)]
    pub history: Vec<PastLeader>,

    /// Ready: the Lease can be used and shown, and spec.paused is in effect if it is set. It is also True if nobody leads. Held: an instance leads. The reason says why, and the
    /// message says what to do. Working: an instance leads, and its work goes well. The reason is the state of the stream: Leading, Idle,
    /// Paused, Overdue, Failing or NoLeader. CrashTakeover, if the leader asks for it: the operator releases the lock as soon as the leader has crashed.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[schemars(length(max = 8))]
    #[x_kube(merge_strategy = ListMerge::Map(vec!["type".into()]))]
    pub conditions: Vec<Condition>,
}

impl ChangeStreamLeaderStatus {
    /// The condition of this type.
    pub fn condition(&self, type_: &str) -> Option<&Condition> {
        self.conditions.iter().find(|condition| condition.type_ == type_)
    }
}

/// The reports of a stream's leaders about their work.
#[derive(KubeSchema, Serialize, Deserialize, Clone, Debug, Default, PartialEq, Eq)]
#[serde(rename_all = "camelCase")]
#[non_exhaustive]
pub struct WorkStatus {
    /// How many leaderships in a row have failed. A finished run sets it back to 0, and so does a minute of work.
    #[serde(default)]
    pub failures: i64,

    /// Why the last of those leaderships failed.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub last_failure: Option<String>,

    /// The problem of work that still runs.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub problem: Option<String>,

    /// How many leaderships have finished their work, as the runs of a job do.
    #[serde(default)]
    pub finished_runs: i64,

    /// For how many seconds the work may show no progress before it is stopped, rounded up. Absent without a watchdog.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub watchdog_seconds: Option<i64>,

    /// About how many seconds the work is behind its input. Absent if it does not report that, and with statusPolicy TransitionsOnly.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub lag_seconds: Option<i64>,
}

/// A leadership that is over.
#[derive(KubeSchema, Serialize, Deserialize, Clone, Debug, PartialEq, Eq)]
#[serde(rename_all = "camelCase")]
#[non_exhaustive]
pub struct PastLeader {
    /// The id of the instance that led. An id of more than 1024 bytes is shortened.
    pub holder_identity: String,

    /// The leaseTransitions of the Lease during that leadership.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub lease_transitions: Option<i32>,

    /// The fencing token of that leadership, if it had one.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub fencing_token: Option<i64>,

    /// When that leadership began.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub from: Option<Time>,

    /// When that leadership ended. Absent if the operator did not see that.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub to: Option<Time>,

    /// How that leadership ended. Released: the leader released the lock, or its minimum hold ran out. Expired: it did not renew the lock in time. TakenOver:
    /// somebody made another instance the holder before the lock had expired. Wiped: somebody else removed the holder from the
    /// Lease. Deleted: the Lease was deleted. Reacquired: the leader acquired the lock again. Unknown: the
    /// operator did not see it.
    pub ended: Ended,

    /// Set if the leader crashed, and its lock was released for it. Restarted: its container did that after a restart. Otherwise the
    /// operator did, and this says why the container ended: OOMKilled, Error, or Completed for exit code 0.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub crash_reason: Option<String>,

    /// How the work of that leadership ended. Finished: it was done. Stopped: it was asked to stop. Failed: see failure. Stalled: the
    /// watchdog saw no progress. Absent if that is not known.
    // No enum, so that a later version can add a value without a new schema.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub outcome: Option<String>,

    /// Why the work failed or stalled.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub failure: Option<String>,
}

/// How a leadership ended.
#[derive(Serialize, Deserialize, JsonSchema, Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Ended {
    /// The leader released the lock.
    Released,
    /// The leader did not renew the lock in time.
    Expired,
    /// Somebody made another instance the holder before the lock had expired.
    TakenOver,
    /// Somebody else removed the holder from the Lease.
    Wiped,
    /// The Lease was deleted.
    Deleted,
    /// The leader acquired the lock again. No operator writes this any more, but a stored history may have it.
    // The format of commit bb5ed98e has it.
    Reacquired,
    /// The operator did not see it, or a newer operator wrote a reason that this version does not know.
    #[serde(other)]
    Unknown,
}

/// The `CustomResourceDefinition`, for programs that install it themselves. The chart does so too.
///
/// Use this and not `ChangeStreamLeader::crd()`, which has line breaks in its descriptions. `kubectl explain` would print them.
pub fn definition() -> CustomResourceDefinition {
    let crd = ChangeStreamLeader::crd();
    let reflowed = serde_json::to_value(&crd).and_then(|mut value| {
        reflow(&mut value);
        serde_json::from_value(value)
    });
    reflowed.unwrap_or(crd)
}

fn reflow(value: &mut serde_json::Value) {
    match value {
        serde_json::Value::Object(fields) => {
            for (name, field) in fields {
                match field {
                    serde_json::Value::String(text) if name == "description" => {
                        *text = text.replace('\n', " ");
                    }
                    other => reflow(other),
                }
            }
        }
        serde_json::Value::Array(items) => items.iter_mut().for_each(reflow),
        _ => {}
    }
}

#[cfg(test)]
mod tests;
