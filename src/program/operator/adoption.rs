//! Removes the operator's labels and its owner reference from a discovered object that a person has adopted. [`is_discovered`] decides
//! whether somebody has.
//!
//! Otherwise, Kubernetes would delete the object with its Lease, and a label selector would still take it for a discovered one.

use kube::{
    Api, ResourceExt,
    api::{Patch, PatchParams},
};
use serde_json::{Map, Value, json};

use super::{
    context::MANAGER,
    metadata,
    names::{DISCOVERED, MANAGED_BY, has_label, is_adoption_pending, is_discovered, is_lease},
};
use crate::{crd::ChangeStreamLeader, program::targets};

/// Does nothing if the object is discovered, or has nothing of the operator's.
pub(crate) async fn complete(object: &ChangeStreamLeader, api: Api<ChangeStreamLeader>) -> kube::Result<()> {
    if is_discovered(object) {
        return Ok(());
    }
    let object = &metadata::for_writing(object, &api).await?;
    if !is_adoption_pending(object) {
        return Ok(());
    }
    let labels: Map<_, _> = [DISCOVERED, MANAGED_BY]
        .into_iter()
        .filter(|label| has_label(object, *label))
        .map(|(key, _)| (key.to_owned(), Value::Null))
        .collect();
    let owners: Vec<_> = object
        .owner_references()
        .iter()
        .filter(|owner| !is_lease(owner))
        .collect();
    // The patch replaces the list of owners, so it is only right for this version.
    let patch = json!({"metadata": {"resourceVersion": object.resource_version(), "labels": labels, "ownerReferences": owners}});
    let params = PatchParams::apply(MANAGER);
    api.patch(&object.name_any(), &params, &Patch::Merge(patch))
        .await?;
    tracing::info!(
        target: targets::OPERATOR_DISCOVERY, stream = object.spec.stream_name,
        namespace = object.namespace(),
        name = object.name_any(),
        "somebody has applied or changed this ChangeStreamLeader, so it is no longer deleted with its Lease"
    );
    Ok(())
}
