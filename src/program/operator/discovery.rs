//! Creates a `ChangeStreamLeader` for each Lease that has none, and deletes Leases that nobody needs any more.
//!
//! A declared object for the same Lease and stream takes precedence. The discovered object is then deleted.

use std::{
    fmt::Debug,
    time::{Duration, Instant},
};

use k8s_openapi::NamespaceResourceScope;
use kube::{
    Api, Resource, ResourceExt,
    api::{DeleteParams, Patch, PatchParams, Preconditions},
};
use serde::de::DeserializeOwned;
use serde_json::{Map, Value, json};

use super::{
    cached_object::CachedObject,
    context::{FIELD_MANAGER, write_params},
    controller::Controller,
    work_queue::{Action, Key},
};
use crate::{
    StreamName,
    crd::ChangeStreamLeader,
    program::{
        observe::{
            lease::ObservedLease,
            observation::Holding,
            resource::{DISCOVERED, MANAGED_BY, has_label, new_object},
        },
        targets,
    },
};

/// The longest name of an object.
pub(crate) const NAME_MAX: usize = 253;
/// The operator adds this to the name of an object if another object already has the Lease's name.
pub(crate) const SUFFIX: &str = ".discovered";

/// Timestamps can be wrong, so the operator deletes a Lease only after it has itself seen the Lease unused: for
/// `--delete-unused-leases-after`, but at most this long. Without the cap, an operator that restarts daily might never delete a
/// Lease.
const LONGEST_OBSERVATION: Duration = Duration::from_hours(1);

/// How soon to try again if the API server refuses an object for another tool's Lease. Some platforms allow none in their own namespaces.
const RETRY_AFTER_REFUSAL: Duration = Duration::from_mins(10);

/// Creates an object for the Lease if there is none, completes pending adoptions, or deletes the Lease if it is unused.
pub(crate) async fn reconcile(controller: &Controller, lease: &ObservedLease) -> kube::Result<Action> {
    let args = &controller.context.args;
    let namespace = lease.namespace().unwrap_or_default();
    if lease.is_hidden {
        return Ok(Action::AwaitChange);
    }
    let now = controller.context.connection.now();
    let is_exempt = args
        .keep_lease
        .contains(&format!("{namespace}/{}", lease.name_any()));
    let age = args.delete_unused_leases_after.filter(|_| !is_exempt);
    let delete_in = age.and_then(|age| lease.until_unused_for(age, now));
    // A Lease with a declared object is never deleted.
    let objects = controller.objects_of(&Key::of(lease));
    if delete_in == Some(Duration::ZERO) && objects.iter().all(|object| object.is_discovered) {
        delete(controller, lease).await?;
        tracing::info!(
            target: targets::OPERATOR_DISCOVERY, stream = lease.stream(),
            namespace,
            lease = lease.name_any(),
            "deleted an unused Lease"
        );
        return Ok(Action::AwaitChange);
    }
    let is_shown = objects
        .iter()
        .any(|object| object.spec.stream_name == lease.stream());
    // Even without `--all-leases`, the watch reports a foreign Lease that happens to have the label of our notes.
    let is_wanted = lease.is_election() && (args.all_leases || lease.foreign.is_none());
    if args.discovery && !is_shown && is_wanted {
        match create(lease, controller).await {
            Err(kube::Error::Api(status))
                if lease.foreign.is_some() && [400, 403, 422].contains(&status.code) =>
            {
                return Ok(Action::Requeue(RETRY_AFTER_REFUSAL));
            }
            created => created?,
        }
    }
    for object in objects.iter().filter(|object| object.is_adoption_pending) {
        complete_adoption(object, controller.api(&**object)).await?;
    }
    Ok(match delete_in {
        Some(delay) if !delay.is_zero() => Action::Requeue(delay),
        _ => Action::AwaitChange,
    })
}

async fn create(lease: &ObservedLease, controller: &Controller) -> kube::Result<()> {
    let name = lease.name_any();
    let stream = lease.stream();
    let namespace = lease.namespace().unwrap_or_default();
    if let Err(error) = StreamName::new(stream) {
        // Do not create the object, because the API server would refuse its invalid stream name each time.
        tracing::warn!(target: targets::OPERATOR_DISCOVERY, namespace, lease = name, %error, "cannot show this Lease. Correct its annotation leasewarden.dev/stream");
        return Ok(());
    }
    let is_taken = |name: &str| controller.object(&Key::new(Some(&namespace), name)).is_some();
    let name = if !is_taken(&name) {
        name
    } else if name.len() + SUFFIX.len() <= NAME_MAX {
        name + SUFFIX
    } else {
        // `lease_name` truncates the name and appends a hash, which leaves room for the suffix.
        crate::lease::lease_name(&name) + SUFFIX
    };
    if is_taken(&name) {
        tracing::warn!(
            target: targets::OPERATOR_DISCOVERY, stream,
            "cannot show this stream, because there is already a ChangeStreamLeader {name} for something else. Delete it, or create \
             one with another name for this stream"
        );
        return Ok(());
    }
    let mut object = new_object(&namespace, &name, stream, &lease.name_any());
    let labels = [DISCOVERED, MANAGED_BY].map(|(key, value)| (key.to_owned(), value.to_owned()));
    object.labels_mut().extend(labels);
    // The garbage collector deletes the object with its Lease, even if the operator is down.
    object.owner_references_mut().extend(lease.owner_ref(&()));
    let client = match lease.foreign {
        Some(_) => &controller.context.optional_client,
        None => &controller.context.client,
    };
    let objects = Api::namespaced(client.clone(), &namespace);
    objects.create(&write_params(), &object).await?;
    tracing::info!(target: targets::OPERATOR_DISCOVERY, stream, namespace, lease = lease.name_any(), "found a new stream");
    Ok(())
}

/// Removes the operator's labels and its owner reference from a discovered object whose spec a user has applied or changed. Otherwise,
/// Kubernetes would delete the object with its Lease, and a label selector would still take it for a discovered one.
async fn complete_adoption(object: &CachedObject, api: Api<ChangeStreamLeader>) -> kube::Result<()> {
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

/// Deletes a discovered object if its Lease is gone or no longer to be shown, or if a declared object shows the same Lease and
/// stream. Returns whether the object was deleted.
pub(crate) async fn delete_if_obsolete(
    object: &CachedObject,
    lease: Option<&ObservedLease>,
    controller: &Controller,
) -> kube::Result<bool> {
    // An object whose deletion waits for a finalizer still gets status updates.
    if !object.is_discovered || object.metadata.deletion_timestamp.is_some() {
        return Ok(false);
    }
    let others = controller.objects_of(&object.lease());
    let declared = others
        .iter()
        .find(|other| !other.is_discovered && other.spec.stream_name == object.spec.stream_name);
    if lease.is_some_and(|lease| !is_left_over(object, lease, controller)) && declared.is_none() {
        return Ok(false);
    }
    delete(controller, object).await?;
    if let Some(declared) = declared {
        tracing::info!(
            target: targets::OPERATOR_DISCOVERY, namespace = object.namespace(),
            name = object.name_any(),
            "deleted this ChangeStreamLeader, because {} shows the same stream",
            declared.name_any()
        );
    }
    Ok(true)
}

/// Whether an earlier run with `--all-leases` created this object for a foreign Lease, and that option is now off.
fn is_left_over(object: &CachedObject, lease: &ObservedLease, controller: &Controller) -> bool {
    // Keep an object that was created after our start. It may come from a second operator, which would create it again at once.
    let created = object.metadata.creation_timestamp.as_ref();
    let is_old = created.is_some_and(|created| created.0 <= controller.context.started);
    !controller.context.args.all_leases && lease.foreign.is_some() && is_old && !object.was_ours()
}

/// Deletes an object or a Lease only if it is unchanged, because a newer version may be in use again.
async fn delete<K>(controller: &Controller, object: &K) -> kube::Result<()>
where
    K: Resource<Scope = NamespaceResourceScope, DynamicType = ()> + Clone + Debug + DeserializeOwned,
{
    let params = DeleteParams::default().preconditions(Preconditions {
        uid: object.uid(),
        resource_version: object.resource_version(),
    });
    let api = controller.api::<K>(object);
    api.delete(&object.name_any(), &params).await.map(drop)
}

impl ObservedLease {
    /// How long it takes until nobody has needed this Lease for `age`, unless it changes. `None` if it must be kept.
    fn until_unused_for(&self, age: Duration, now: jiff::Timestamp) -> Option<Duration> {
        // Fencing tokens must keep rising after a deletion. A recreated Lease starts above this resourceVersion, so keep a Lease
        // whose token is higher than that.
        let token_may_go = match &self.token {
            Ok(None) => true,
            Ok(Some(token)) => u64::try_from(token.get()).is_ok_and(|token| token <= self.version),
            Err(_) => false,
        };
        let never_expires = self.lock.holding != Holding::Free && self.lock.expiry.is_none();
        if !self.is_labelled() || !token_may_go || never_expires || self.is_kept {
            return None;
        }
        let since = self.lock.expiry.max(self.lock.written)?;
        let by_clocks =
            Duration::try_from(since.checked_add(age).ok()?.duration_since(now)).unwrap_or_default();
        // Also wait by our own clock. A leader's or an API server's clock may be wrong, and deleting a held Lease allows a second leader.
        let observed_at = self
            .certainly_free_at?
            .checked_add(age.min(LONGEST_OBSERVATION))?;
        Some(by_clocks.max(observed_at.saturating_duration_since(Instant::now())))
    }
}
