//! The JSON form of a Lease, which preserves unknown fields.
//!
//! Typed clients drop fields that they do not know, and their next PUT erases these fields. The types here keep them. Times stay
//! text, because another tool may have written an invalid one.

use std::time::SystemTime;

use serde::{Deserialize, Deserializer, Serialize, Serializer, ser};
use serde_json::{Map, Value};

use super::time;
use crate::lock::WorkRecord;

/// The SHA-256 of a container's [mark](crate::lease::mark), in hexadecimal.
pub(crate) type MarkHash = Box<str>;

const MANAGER: &str = "leasewarden";
const LOCK_COMPONENT: &str = "stream-lock";
const NOTE_COMPONENT: &str = "replica";

/// The labels of a lock, unless somebody else has set them.
pub(crate) const LABELS: [(&str, &str); 2] = [
    ("app.kubernetes.io/managed-by", MANAGER),
    ("app.kubernetes.io/component", LOCK_COMPONENT),
];

/// Selects our locks. Without a selector, a watch would also receive the Leases of other programs, and the operator even the heartbeat of
/// every node. `managed-by` is no part of it, because Helm sets that label on a Lease in an application's chart.
pub(crate) const LABEL_SELECTOR: &str = "app.kubernetes.io/component=stream-lock";

/// Selects the notes of replicas. Other tools may use this label too, so check each Lease with [`Lease::note`].
pub(crate) const NOTE_SELECTOR: &str = "app.kubernetes.io/component=replica";

/// Selects locks and notes, so that one watch is enough.
pub(crate) const LOCK_AND_NOTE_SELECTOR: &str = "app.kubernetes.io/component in (stream-lock,replica)";

/// The annotation with a replica's note.
pub(crate) const NOTE: &str = "leasewarden.dev/replica";

/// The label `component` of a lock. Watches report the lock only if this is `Ours`.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Component {
    Ours,
    /// Somebody else has set it, so it stays.
    Foreign,
    /// Our next write adds it.
    Missing,
}

#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
pub(crate) struct Lease {
    pub(crate) metadata: Metadata,
    #[serde(default, deserialize_with = "null_as_default")]
    pub(crate) spec: Spec,
    /// When the API server sent this Lease: the reply's `Date` header, in whole seconds, rounded down. `None` for a watch event.
    #[serde(skip)]
    pub(crate) date: Option<SystemTime>,
}

#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub(crate) struct Metadata {
    pub(crate) name: String,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) namespace: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) uid: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) resource_version: Option<String>,
    /// Never read. Every Lease has this field, and declaring it keeps `rest` empty, which saves that map's allocation.
    #[serde(skip_serializing_if = "Option::is_none")]
    creation_timestamp: Option<String>,
    #[serde(deserialize_with = "null_as_default")]
    pub(crate) labels: Labels,
    #[serde(deserialize_with = "null_as_default")]
    pub(crate) annotations: Annotations,
    /// When `spec` was last written, by the API server's clock. Whole seconds, rounded down. It comes from `managedFields`, which
    /// are the largest part of a Lease. The API server keeps them if a PUT leaves them out.
    #[serde(rename = "managedFields", deserialize_with = "spec_written", skip_serializing)]
    pub(crate) written: Option<SystemTime>,
    #[serde(flatten)]
    rest: Map<String, Value>,
}

#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct Labels {
    #[serde(
        rename = "app.kubernetes.io/managed-by",
        skip_serializing_if = "Option::is_none"
    )]
    managed_by: Option<String>,
    #[serde(
        rename = "app.kubernetes.io/component",
        skip_serializing_if = "Option::is_none"
    )]
    component: Option<String>,
    #[serde(flatten)]
    pub(crate) others: Map<String, Value>,
}

#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct Annotations {
    /// The stream's exact name.
    #[serde(rename = "leasewarden.dev/stream", skip_serializing_if = "Option::is_none")]
    pub(crate) stream: Option<String>,
    /// The TTL in milliseconds. `leaseDurationSeconds` has only whole seconds.
    #[serde(rename = "leasewarden.dev/ttl-ms", skip_serializing_if = "Option::is_none")]
    pub(crate) ttl_ms: Option<String>,
    /// The fencing token of the last acquisition. The next one is higher.
    #[serde(
        rename = "leasewarden.dev/fencing-token",
        skip_serializing_if = "Option::is_none"
    )]
    pub(crate) fencing_token: Option<String>,
    /// The acquisition that the other annotations belong to. Each of our writes sets it, so an invalid one need not be kept.
    #[serde(
        rename = "leasewarden.dev/term",
        serialize_with = "to_json_text",
        deserialize_with = "from_json_text",
        skip_serializing_if = "Option::is_none"
    )]
    pub(crate) term: Option<Term>,
    #[serde(flatten)]
    pub(crate) others: Map<String, Value>,
}

/// One acquisition of the lock.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Term {
    /// A random id that a process creates for each instance id. It tells two processes apart if they use the same instance id.
    #[serde(rename = "id")]
    pub(crate) writer: String,
    pub(crate) holder: String,
    /// The `leaseTransitions` of the Lease.
    pub(crate) transitions: i64,
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub(crate) released: bool,
    /// Identifies the holder's container for crash takeover. This is part of `term`, so that it never seems to belong to the next holder.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) container: Option<MarkHash>,
    /// Why the holder's container ended, if the operator released the lock. `Restarted` if the container itself did.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) crash: Option<Box<str>>,
    /// The record of the leader's work.
    #[serde(
        default,
        deserialize_with = "WorkRecord::or_none",
        skip_serializing_if = "Option::is_none"
    )]
    pub(crate) work: Option<Box<WorkRecord>>,
}

#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub(crate) struct Spec {
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) holder_identity: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) lease_duration_seconds: Option<i64>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) acquire_time: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) renew_time: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) lease_transitions: Option<i64>,
    #[serde(flatten)]
    rest: Map<String, Value>,
}

impl Lease {
    /// Adds those of our labels that are missing. It overwrites none, because a server-side apply by their owner would then conflict.
    pub(crate) fn label(&mut self) {
        let labels = &mut self.metadata.labels;
        labels.managed_by.get_or_insert_with(|| MANAGER.to_owned());
        labels.component.get_or_insert_with(|| LOCK_COMPONENT.to_owned());
    }

    /// This does overwrite `component`, because only the watch delivers notes.
    pub(crate) fn label_as_note(&mut self) {
        self.label();
        self.metadata.labels.component = Some(NOTE_COMPONENT.to_owned());
    }

    /// The text of the note, if this is a note's Lease.
    pub(crate) fn note(&self) -> Option<&str> {
        let text = self.metadata.annotations.others.get(NOTE).and_then(Value::as_str);
        text.filter(|_| self.metadata.labels.component.as_deref() == Some(NOTE_COMPONENT))
    }

    pub(crate) fn component(&self) -> Component {
        match self.metadata.labels.component.as_deref() {
            Some(LOCK_COMPONENT) => Component::Ours,
            Some(_) => Component::Foreign,
            None => Component::Missing,
        }
    }

    pub(crate) fn is_labelled(&self) -> bool {
        self.component() == Component::Ours
    }

    pub(crate) fn is_managed_by_us(&self) -> bool {
        self.metadata.labels.managed_by.as_deref() == Some(MANAGER)
    }
}

fn null_as_default<'de, T, D>(deserializer: D) -> Result<T, D::Error>
where
    T: Default + Deserialize<'de>,
    D: Deserializer<'de>,
{
    Ok(Option::deserialize(deserializer)?.unwrap_or_default())
}

/// Reads from `managedFields` when `spec` was last written: the latest time of all entries that own a part of it. `None` if one of
/// them has no time.
fn spec_written<'de, D: Deserializer<'de>>(deserializer: D) -> Result<Option<SystemTime>, D::Error> {
    let entries: Option<Vec<Value>> = Option::deserialize(deserializer)?;
    let owners = entries
        .iter()
        .flatten()
        .filter(|entry| entry.pointer("/fieldsV1/f:spec").is_some());
    let written = owners.map(|entry| entry["time"].as_str().and_then(time::parse));
    Ok(written
        .collect::<Option<Vec<_>>>()
        .and_then(|times| times.into_iter().max()))
}

fn to_json_text<T: Serialize, S: Serializer>(value: &T, serializer: S) -> Result<S::Ok, S::Error> {
    let text = serde_json::to_string(value).map_err(ser::Error::custom)?;
    serializer.serialize_str(&text)
}

/// Invalid text is read as `None`.
fn from_json_text<'de, D: Deserializer<'de>>(deserializer: D) -> Result<Option<Term>, D::Error> {
    let text = String::deserialize(deserializer)?;
    Ok(serde_json::from_str(&text).ok())
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn unknown_fields_survive_a_round_trip() {
        let object = json!({
            "metadata": {
                "name": "orders", "uid": "u", "resourceVersion": "7", "generateName": "o", "labels": {"l": "1"},
                "annotations": {"a": "1", "leasewarden.dev/term": r#"{"id":"w","holder":"a","transitions":3}"#},
            },
            "spec": {"holderIdentity": "", "strategy": "OldestEmulationVersion", "unheardOf": [1]},
        });
        let lease: Lease = serde_json::from_value(object.clone()).unwrap();
        assert_eq!(serde_json::to_value(lease).unwrap(), object);
    }

    #[test]
    fn a_lease_without_a_spec_is_read() {
        let lease: Lease =
            serde_json::from_value(json!({"metadata": {"name": "a", "labels": null}, "spec": null})).unwrap();
        assert_eq!(lease.spec, Spec::default());
        assert!(!lease.is_labelled());
    }

    #[test]
    fn the_servers_time_is_the_latest_of_all_owners_of_the_spec() {
        let written = |fields: Value| {
            let lease = json!({"metadata": {"name": "a", "managedFields": fields}});
            serde_json::from_value::<Lease>(lease).unwrap().metadata.written
        };
        let spec = json!({"f:spec": {"f:renewTime": {}}});
        let labels = json!({"f:metadata": {"f:labels": {}}});
        let (early, late) = ("2026-01-01T00:00:00Z", "2026-01-01T00:00:09Z");
        for (fields, expected) in [
            (
                json!([{"time": late, "fieldsV1": labels}, {"time": early, "fieldsV1": spec}]),
                time::parse(early),
            ),
            (
                json!([{"time": early, "fieldsV1": spec}, {"time": late, "fieldsV1": spec}]),
                time::parse(late),
            ),
            (
                json!([{"time": late, "fieldsV1": spec}, {"fieldsV1": spec}]),
                None,
            ),
            (json!([]), None),
            (Value::Null, None),
        ] {
            assert_eq!(written(fields.clone()), expected, "{fields}");
        }
    }
}
