//! Leases that lock no stream of a user, but belong to this program.

use k8s_openapi::api::coordination::v1::Lease;
use kube::{Api, Client, ResourceExt, api::PostParams};

use crate::lease::protocol::wire::LABELS;

/// A Lease with this label gets no `ChangeStreamLeader`, and is not listed.
pub(crate) const HIDDEN: (&str, &str) = ("leasewarden.dev/discovery", "disabled");

/// Creates a free Lease that is not shown as a stream. If that fails, acquiring the lock fails too, and says why.
pub(crate) async fn create_hidden(client: Client, namespace: &str, name: &str) {
    let mut lease = Lease::default();
    lease.metadata.name = Some(name.to_owned());
    for (key, value) in LABELS.into_iter().chain([HIDDEN]) {
        lease.labels_mut().insert(key.to_owned(), value.to_owned());
    }
    let _ = Api::<Lease>::namespaced(client, namespace)
        .create(&PostParams::default(), &lease)
        .await;
}
