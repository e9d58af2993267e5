//! Trims a `ChangeStreamLeader` for the cache, to bound memory. Large metadata is read again when a write needs it.
//!
//! A status update must carry all metadata that other field managers own. If it omits a label, Kubernetes 1.34 keeps the label
//! but forgets its manager, and server-side apply can then no longer remove the label.

use k8s_openapi::apimachinery::pkg::apis::meta::v1::ObjectMeta;
use kube::{Api, Resource, ResourceExt, api::ListParams};
use serde::Deserialize;

use super::{context::FIELD_MANAGER, work_queue::Key};
use crate::{
    crd::{ChangeStreamLeader, ChangeStreamLeaderSpec, ChangeStreamLeaderStatus, HELD, READY},
    program::observe::{
        conditions::Reason,
        resource::{self, DISCOVERED, MANAGED_BY, has_label},
        state::StreamState,
    },
};

/// How many bytes of metadata are kept, as JSON. The annotations alone may have 256 kB.
const METADATA_MAX: usize = 4096;

#[derive(Debug, Clone, Deserialize, Resource)]
#[resource(inherit = "ChangeStreamLeader")]
#[serde(from = "ChangeStreamLeader")]
pub(crate) struct CachedObject {
    /// Without labels, annotations and the like if only the operator has written them, or if they are too large.
    pub(crate) metadata: ObjectMeta,
    pub(crate) spec: ChangeStreamLeaderSpec,
    pub(crate) status: ChangeStreamLeaderStatus,
    /// The stream's state, parsed from `status`.
    pub(crate) state: Option<StreamState>,
    /// The reason of the condition `Held`.
    pub(crate) held: Option<Reason>,
    pub(crate) is_discovered: bool,
    /// Whether a user has adopted the object, but the operator has not yet removed its labels and owner reference.
    pub(crate) is_adoption_pending: bool,
    /// Whether `metadata` lacks something that a write needs.
    is_truncated: bool,
}

impl From<ChangeStreamLeader> for CachedObject {
    fn from(object: ChangeStreamLeader) -> Self {
        let is_discovered = resource::is_discovered(&object);
        let is_adoption_pending = !is_discovered && looks_discovered(&object);
        let mut metadata = object.metadata;
        let status = object.status.unwrap_or_default();
        let mut owners = metadata.managed_fields.take().into_iter().flatten();
        let is_needed =
            is_adoption_pending || owners.any(|owner| owner.manager.as_deref() != Some(FIELD_MANAGER));
        let is_truncated =
            is_needed && !serde_json::to_vec(&metadata).is_ok_and(|json| json.len() <= METADATA_MAX);
        if is_truncated || !is_needed {
            metadata = ObjectMeta {
                name: metadata.name,
                namespace: metadata.namespace,
                uid: metadata.uid,
                resource_version: metadata.resource_version,
                generation: metadata.generation,
                creation_timestamp: metadata.creation_timestamp,
                deletion_timestamp: metadata.deletion_timestamp,
                ..ObjectMeta::default()
            };
        }
        Self {
            metadata,
            spec: object.spec,
            state: resource::state(&status),
            held: resource::reason(&status, HELD),
            status,
            is_discovered,
            is_adoption_pending,
            is_truncated,
        }
    }
}

/// Whether the object has the operator's label or its owner reference.
fn looks_discovered(object: &ChangeStreamLeader) -> bool {
    // A user can also adopt an object by removing `DISCOVERED`, which leaves our owner reference. `MANAGED_BY` distinguishes that
    // reference from one that a user has set on purpose.
    let is_owned = object
        .owner_references()
        .iter()
        .any(|owner| owner.kind == "Lease");
    has_label(object, DISCOVERED) || (is_owned && has_label(object, MANAGED_BY))
}

impl CachedObject {
    /// The key of the Lease that the object refers to.
    pub(crate) fn lease(&self) -> Key {
        Key::new(
            self.metadata.namespace.as_deref(),
            &resource::lease_name_of(&self.spec),
        )
    }

    /// Whether this is a discovered object for a foreign Lease. Clusters are full of abandoned Leases, so such an object must not
    /// alert.
    pub(crate) fn is_informational(&self) -> bool {
        self.is_discovered
            && resource::reason(&self.status, READY) == Some(Reason::ForeignLease)
            && !self.was_ours()
    }

    /// Whether the status shows that a Leasewarden instance has led. `kubectl replace` can make our Lease look foreign, and the
    /// object must keep its history and its alerts then.
    pub(crate) fn was_ours(&self) -> bool {
        let mut past = self.status.history.iter();
        self.status.fencing_token.is_some() || past.any(|past| past.fencing_token.is_some())
    }

    /// This version of the object, with the metadata that a write needs. Its status is for the caller to set.
    pub(crate) async fn for_writing(
        &self,
        api: &Api<ChangeStreamLeader>,
    ) -> kube::Result<ChangeStreamLeader> {
        if self.is_truncated {
            // List by name, because the operator's Role has no `get` for these objects.
            let by_name = ListParams::default().fields(&format!("metadata.name={}", self.name_any()));
            let stored = api.list(&by_name).await?.items.pop();
            // If the object has changed or is gone, use the cached version. The write then fails with 409 or 404, as it should.
            if let Some(same) = stored.filter(|stored| stored.resource_version() == self.resource_version()) {
                return Ok(same);
            }
        }
        Ok(ChangeStreamLeader {
            metadata: self.metadata.clone(),
            spec: self.spec.clone(),
            status: None,
        })
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn huge_metadata_is_truncated_and_the_object_stays_discovered_or_declared() {
        for (operation, fields, is_ours) in [("Update", "f:metadata", true), ("Apply", "f:spec", false)] {
            for bytes in [10, 256_000] {
                let object: CachedObject = serde_json::from_value(json!({
                    "metadata": {
                        "name": "orders", "labels": {"leasewarden.dev/discovered": "true"}, "annotations": {"a": "x".repeat(bytes)},
                        "managedFields": [{"manager": "somebody", "operation": operation, "fieldsV1": {fields: {}}}],
                    },
                    "spec": {"streamName": "orders"},
                }))
                .unwrap();
                assert!(json!(object.metadata).to_string().len() < METADATA_MAX);
                assert_eq!(
                    (object.is_discovered, object.is_truncated),
                    (is_ours, bytes > METADATA_MAX)
                );
            }
        }
    }
}
