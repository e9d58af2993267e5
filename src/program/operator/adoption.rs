//! Removes the operator's labels and its owner reference from a discovered object that a user has adopted by applying or changing
//! its spec. [`CachedObject`] detects the adoption.
//!
//! Otherwise, Kubernetes would delete the object with its Lease, and a label selector would still take it for a discovered one.

use kube::{
    Api, ResourceExt,
    api::{Patch, PatchParams},
};
use serde_json::{Map, Value, json};

use super::{cached_object::CachedObject, context::FIELD_MANAGER};
use crate::{
    crd::ChangeStreamLeader,
    program::{
        observe::resource::{DISCOVERED, MANAGED_BY, has_label},
        targets,
    },
};

/// Whether the object has the operator's label or its owner reference.
pub(crate) fn looks_discovered(object: &ChangeStreamLeader) -> bool {
    // A user can also adopt an object by removing `DISCOVERED`, which leaves our owner reference. `MANAGED_BY` distinguishes that
    // reference from one that a user has set on purpose.
    let is_owned = object
        .owner_references()
        .iter()
        .any(|owner| owner.kind == "Lease");
    has_label(object, DISCOVERED) || (is_owned && has_label(object, MANAGED_BY))
}

pub(crate) async fn complete(object: &CachedObject, api: Api<ChangeStreamLeader>) -> kube::Result<()> {
    let object = &object.for_writing(&api).await?;
    let labels: Map<_, _> = [DISCOVERED, MANAGED_BY]
        .into_iter()
        .filter(|label| has_label(object, *label))
        .map(|(key, _)| (key.to_owned(), Value::Null))
        .collect();
    let owners: Vec<_> = object
        .owner_references()
        .iter()
        .filter(|owner| owner.kind != "Lease")
        .collect();
    // A merge patch replaces the whole list of owners, so the resourceVersion guards against a concurrent change.
    let patch = json!({"metadata": {"resourceVersion": object.resource_version(), "labels": labels, "ownerReferences": owners}});
    let params = PatchParams::apply(FIELD_MANAGER);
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
