//! Creates a `ChangeStreamLeader` for each Lease that has none, and deletes Leases that nobody needs any more.
//!
//! An object that a person wrote for the same Lease and stream takes precedence. The created one is then deleted.

use std::{
    sync::Arc,
    time::{Duration, Instant},
};

use k8s_openapi::apimachinery::pkg::apis::meta::v1::{ObjectMeta, OwnerReference};
use kube::{
    Resource, ResourceExt,
    api::{DeleteParams, Preconditions},
    runtime::{controller::Action, reflector::ObjectRef},
};

use super::{
    adoption,
    context::write_params,
    names::{DISCOVERED, MANAGED_BY, fallback_name, is_discovered},
    scope::Scope,
};
use crate::{
    StreamName,
    crd::{ChangeStreamLeader, ChangeStreamLeaderSpec},
    program::{
        observe::{lease::ObservedLease, observation::Holding, resource::lease_name_of},
        targets,
    },
};

/// For how long the operator must itself have seen a Lease unused before it believes the clocks that say so. If it waited for all of a
/// longer setting, an operator that restarts each day might never delete one.
const LONGEST_OBSERVATION: Duration = Duration::from_secs(60 * 60);

/// Reconciles a Lease: creates an object for it if there is none, or deletes the Lease if nobody needs it.
pub(crate) async fn reconcile(lease: Arc<ObservedLease>, scope: Arc<Scope>) -> kube::Result<Action> {
    let args = &scope.operator.args;
    let namespace = lease.namespace().unwrap_or_default();
    if lease.is_hidden {
        return Ok(Action::await_change());
    }
    let now = scope.operator.connection.now();
    let delete_in = args
        .delete_unused_leases_after
        .filter(|_| {
            !args
                .keep_lease
                .contains(&format!("{namespace}/{}", lease.name_any()))
        })
        .and_then(|age| lease.until_unused_for(age, now));
    // If a person wrote an object for this Lease, it is needed.
    let objects = scope.objects_of(&namespace, &lease.name_any());
    if delete_in == Some(Duration::ZERO) && objects.iter().all(|object| is_discovered(object)) {
        delete(&scope, &*lease).await?;
        tracing::info!(
            target: targets::OPERATOR_DISCOVERY, stream = lease.stream(),
            namespace,
            lease = lease.name_any(),
            "deleted an unused Lease"
        );
        return Ok(Action::await_change());
    }
    let is_shown = objects
        .iter()
        .any(|object| object.spec.stream_name == lease.stream());
    if args.discovery && !is_shown {
        create(&lease, &scope).await?;
    }
    for object in &objects {
        adoption::complete(object, scope.api(&**object)).await?;
    }
    let wait = delete_in.filter(|wait| !wait.is_zero());
    Ok(wait.map_or_else(Action::await_change, Action::requeue))
}

async fn create(lease: &ObservedLease, scope: &Scope) -> kube::Result<()> {
    let (name, stream) = (lease.name_any(), lease.stream());
    let namespace = lease.namespace().unwrap_or_default();
    if let Err(error) = StreamName::new(stream) {
        // The API server would refuse each attempt.
        tracing::warn!(target: targets::OPERATOR_DISCOVERY, namespace, lease = name, %error, "cannot show this Lease. Correct its annotation leasewarden.dev/stream");
        return Ok(());
    }
    let is_taken = |name: &str| {
        scope
            .objects
            .get(&ObjectRef::new(name).within(&namespace))
            .is_some()
    };
    let name = if is_taken(&name) {
        fallback_name(&name)
    } else {
        name
    };
    if is_taken(&name) {
        tracing::warn!(
            target: targets::OPERATOR_DISCOVERY, stream,
            "cannot show this stream, because there is already a ChangeStreamLeader {name} for something else. Delete it, or create \
             one with another name for this stream"
        );
        return Ok(());
    }
    let mut spec = ChangeStreamLeaderSpec::new(stream);
    spec.lease_name.clone_from(&lease.meta().name);
    let mut object = ChangeStreamLeader::new(&name, spec);
    let labels = [DISCOVERED, MANAGED_BY];
    object.metadata = ObjectMeta {
        namespace: lease.namespace(),
        labels: Some(
            labels
                .map(|(key, value)| (key.to_owned(), value.to_owned()))
                .into(),
        ),
        // So the object is deleted with the Lease, even if the operator is down.
        owner_references: Some(vec![OwnerReference {
            api_version: ObservedLease::api_version(&()).into_owned(),
            kind: ObservedLease::kind(&()).into_owned(),
            name: lease.name_any(),
            uid: lease.uid().unwrap_or_default(),
            ..OwnerReference::default()
        }]),
        ..object.metadata
    };
    scope
        .api::<ChangeStreamLeader>(lease)
        .create(&write_params(), &object)
        .await?;
    tracing::info!(
        target: targets::OPERATOR_DISCOVERY, stream,
        namespace = lease.namespace(),
        lease = lease.name_any(),
        "found a new stream"
    );
    Ok(())
}

/// Deletes a discovered object if its Lease is gone, or if a person wrote one for the same Lease and stream. Returns whether it did.
pub(crate) async fn delete_if_obsolete(
    object: &ChangeStreamLeader,
    has_lease: bool,
    scope: &Scope,
) -> kube::Result<bool> {
    // While a finalizer keeps the object, it needs a true status like any other.
    if !is_discovered(object) || object.metadata.deletion_timestamp.is_some() {
        return Ok(false);
    }
    let namespace = object.namespace().unwrap_or_default();
    let others = scope.objects_of(&namespace, &lease_name_of(object));
    let declared = others
        .iter()
        .find(|other| !is_discovered(other) && other.spec.stream_name == object.spec.stream_name);
    if has_lease && declared.is_none() {
        return Ok(false);
    }
    delete(scope, object).await?;
    if let Some(declared) = declared {
        tracing::info!(
            target: targets::OPERATOR_DISCOVERY, namespace,
            name = object.name_any(),
            "deleted this ChangeStreamLeader, because {} shows the same stream",
            declared.name_any()
        );
    }
    Ok(true)
}

/// Deletes exactly this version of an object. A later one may be needed again.
async fn delete<K>(scope: &Scope, object: &K) -> kube::Result<()>
where
    K: Resource<Scope = k8s_openapi::NamespaceResourceScope, DynamicType = ()>
        + Clone
        + std::fmt::Debug
        + serde::de::DeserializeOwned,
{
    let params = DeleteParams {
        preconditions: Some(Preconditions {
            uid: object.uid(),
            resource_version: object.resource_version(),
        }),
        ..DeleteParams::default()
    };
    scope.api::<K>(object).delete(&object.name_any(), &params).await?;
    Ok(())
}

impl ObservedLease {
    /// How long it takes until nobody has needed this Lease for `age`, unless it changes. `None` if it must be kept.
    fn until_unused_for(&self, age: Duration, now: jiff::Timestamp) -> Option<Duration> {
        // The first token of a new Lease is higher than this resourceVersion. A higher stored token must survive.
        let token_may_go = match &self.token {
            Ok(None) => true,
            Ok(Some(token)) => u64::try_from(token.get()).is_ok_and(|token| token <= self.version),
            Err(_) => false,
        };
        let never_expires = self.lock.holding != Holding::Free && self.lock.expiry.is_none();
        let since = self.lock.expiry.max(self.lock.written);
        let since = since.filter(|_| token_may_go && !never_expires && !self.is_kept)?;
        let by_clocks =
            Duration::try_from(since.checked_add(age).ok()?.duration_since(now)).unwrap_or_default();
        // The clock of a leader or of an API server may be wrong. Deleting a Lease that is held would allow a second leader.
        let observed_at = self
            .certainly_free_at?
            .checked_add(age.min(LONGEST_OBSERVATION))?;
        Some(by_clocks.max(observed_at.saturating_duration_since(Instant::now())))
    }
}
