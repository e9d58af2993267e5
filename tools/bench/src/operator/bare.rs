//! The least that any operator must do to show a change: watch the Leases, and write a status when a holder changes. It sends no Events,
//! refreshes nothing and decides nothing. So most of its time is that of the API server.

use std::collections::HashMap;

use futures_util::{StreamExt, TryStreamExt};
use k8s_openapi::api::coordination::v1::Lease;
use kube::{
    Api, Client, ResourceExt,
    api::{ListParams, PostParams, WatchEvent, WatchParams},
};
use leasewarden::crd::ChangeStreamLeader;
use serde_json::json;

use super::Error;

/// Begins to watch. The returned future writes the statuses of the existing objects, until the watch ends or a write fails.
pub(crate) async fn start(
    client: &Client,
    namespace: &str,
) -> Result<impl Future<Output = Result<(), Error>> + use<>, Error> {
    let objects = Api::<ChangeStreamLeader>::namespaced(client.clone(), namespace);
    let listed = objects.list(&ListParams::default()).await?;
    let mut by_name: HashMap<_, _> = listed.into_iter().map(|o| (o.name_any(), o)).collect();
    let leases = Api::<Lease>::namespaced(client.clone(), namespace);
    let first = leases.list_metadata(&ListParams::default().limit(1)).await?;
    let version = first.metadata.resource_version.unwrap_or_default();
    let mut events = leases.watch(&WatchParams::default(), &version).await?.boxed();
    Ok(async move {
        while let Some(event) = events.try_next().await? {
            if let WatchEvent::Modified(lease) = event
                && let Some(object) = by_name.get_mut(&lease.name_any())
                && show(&lease, object)?
            {
                *object = objects
                    .replace_status(&lease.name_any(), &PostParams::default(), object)
                    .await?;
            }
        }
        Ok(())
    })
}

/// Puts the holder into the status, and the one before it into the history. Returns whether the holder has changed.
fn show(lease: &Lease, object: &mut ChangeStreamLeader) -> Result<bool, Error> {
    let holder = lease.spec.as_ref().and_then(|spec| spec.holder_identity.clone());
    let holder = holder.filter(|holder| !holder.is_empty());
    let status = object.status.get_or_insert_default();
    if status.holder_identity == holder {
        return Ok(false);
    }
    if let Some(former) = &status.holder_identity {
        let past =
            json!({"holderIdentity": former, "fencingToken": status.fencing_token, "ended": "Released"});
        status.history = vec![serde_json::from_value(past).map_err(kube::Error::SerdeError)?];
    }
    let token = lease.annotations().get("leasewarden.dev/fencing-token");
    status.fencing_token = token
        .filter(|_| holder.is_some())
        .and_then(|token| token.parse().ok());
    status.holder_identity = holder;
    // As the operator does. The API server keeps the owners of the fields then, and need not read them.
    object.metadata.managed_fields = None;
    Ok(true)
}
