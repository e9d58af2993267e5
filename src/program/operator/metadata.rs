//! Decides how much of an object's metadata the operator keeps in memory, and reads the rest when a write needs it.
//!
//! If a status is written without somebody's label, Kubernetes 1.34 keeps the label, but forgets its owner. Server-side apply can then no
//! longer remove it. So a write must have all metadata that others have written.

use k8s_openapi::apimachinery::pkg::apis::meta::v1::ObjectMeta;
use kube::{Api, ResourceExt, api::ListParams};

use super::{
    context::MANAGER,
    names::{is_adoption_pending, is_discovered},
};
use crate::crd::ChangeStreamLeader;

/// How many bytes of metadata are kept, as JSON. The annotations alone may have 256 kB.
const KEPT_MAX: usize = 4096;

/// Removes the metadata that the operator does not need, or that is too large.
pub(crate) fn strip(object: &mut ChangeStreamLeader) {
    let generate_name = is_discovered(object).then(String::new);
    let is_pending = is_adoption_pending(object);
    let mut owners = object.managed_fields().iter();
    let is_needed = is_pending || owners.any(|owner| owner.manager.as_deref() != Some(MANAGER));
    // Until the label is gone, the owners may be the only sign that somebody has adopted the object.
    if !is_pending {
        object.metadata.managed_fields = None;
    }
    if is_needed && serde_json::to_vec(&object.metadata).is_ok_and(|json| json.len() <= KEPT_MAX) {
        return;
    }
    let full = std::mem::take(&mut object.metadata);
    object.metadata = ObjectMeta {
        name: full.name,
        namespace: full.namespace,
        uid: full.uid,
        resource_version: full.resource_version,
        generation: full.generation,
        deletion_timestamp: full.deletion_timestamp,
        generate_name,
        managed_fields: is_needed.then(Vec::new),
        ..ObjectMeta::default()
    };
}

/// Whether [`strip`] has removed metadata that a write needs. It leaves an empty list of owners then, which the API server never sends.
pub(crate) fn is_cut(object: &ChangeStreamLeader) -> bool {
    object.metadata.managed_fields.as_ref().is_some_and(Vec::is_empty)
}

/// This version of the object, with the metadata that a write needs.
pub(crate) async fn for_writing(
    object: &ChangeStreamLeader,
    api: &Api<ChangeStreamLeader>,
) -> kube::Result<ChangeStreamLeader> {
    if !is_cut(object) {
        return Ok(object.clone());
    }
    // The operator has no permission to get an object.
    let by_name = ListParams::default().fields(&format!("metadata.name={}", object.name_any()));
    let stored = api.list(&by_name).await?.items.pop();
    // If it has changed or is gone, the write fails as it should.
    let same = stored.filter(|stored| stored.resource_version() == object.resource_version());
    Ok(same.unwrap_or_else(|| object.clone()))
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn little_is_kept_of_huge_metadata_and_the_object_stays_whose_it_is() {
        for (operation, fields, is_ours) in [("Update", "f:metadata", true), ("Apply", "f:spec", false)] {
            for bytes in [10, 256_000] {
                let mut object: ChangeStreamLeader = serde_json::from_value(json!({
                    "metadata": {
                        "name": "orders", "labels": {"leasewarden.dev/discovered": "true"}, "annotations": {"a": "x".repeat(bytes)},
                        "managedFields": [{"manager": "somebody", "operation": operation, "fieldsV1": {fields: {}}}],
                    },
                    "spec": {"streamName": "orders"},
                }))
                .unwrap();
                strip(&mut object);
                assert!(json!(object).to_string().len() < KEPT_MAX);
                assert_eq!(
                    (is_discovered(&object), is_cut(&object)),
                    (is_ours, bytes > KEPT_MAX)
                );
            }
        }
    }
}
