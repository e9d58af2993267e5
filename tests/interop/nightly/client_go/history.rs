//! Records each write to a Lease.

use std::sync::{Arc, Mutex};

use futures_util::{StreamExt, pin_mut};
use k8s_openapi::api::coordination::v1::Lease;
use kube::{
    Api,
    api::{WatchEvent, WatchParams},
};
use leasewarden_harness::{Namespace, now};

/// All new versions of the Lease, and when the watch brought them.
pub(super) type History = Arc<Mutex<Vec<(u64, Lease)>>>;

pub(super) async fn history(ns: &Namespace, name: &str) -> History {
    let history = History::default();
    let leases = Api::<Lease>::namespaced(ns.client.clone(), ns.name());
    let params = WatchParams::default().fields(&format!("metadata.name={name}"));
    // From version "0", the API server would stream a list first. It refuses that if its etcd is old.
    let version = leases.get(name).await.unwrap().metadata.resource_version.unwrap();
    let events = leases.watch(&params, &version).await.unwrap();
    let all = Arc::clone(&history);
    tokio::spawn(async move {
        pin_mut!(events);
        while let Some(event) = events.next().await {
            match event.unwrap() {
                WatchEvent::Modified(lease) => all.lock().unwrap().push((now(), lease)),
                WatchEvent::Error(status) => panic!("the watch failed: {status}"),
                _ => {}
            }
        }
    });
    history
}
