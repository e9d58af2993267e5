//! Leases that lock no stream of a user, but belong to this program.

use k8s_openapi::api::coordination::v1::Lease;
use kube::{Api, Client, api::PostParams};

use crate::lease::protocol::wire::LABELS;

/// A Lease with this label gets no `ChangeStreamLeader`, and is not listed.
pub(crate) const HIDDEN: (&str, &str) = ("leasewarden.dev/discovery", "disabled");

/// Creates a free Lease that is not shown as a stream. If that fails, acquiring the lock fails too, and says why.
pub(crate) async fn create_hidden(client: Client, namespace: &str, name: &str) {
    let mut lease = Lease::default();
    lease.metadata.name = Some(name.to_owned());
    let labels = LABELS.into_iter().chain([HIDDEN]);
    lease.metadata.labels = Some(
        labels
            .map(|(key, value)| (key.to_owned(), value.to_owned()))
            .collect(),
    );
    let _ = Api::<Lease>::namespaced(client, namespace)
        .create(&PostParams::default(), &lease)
        .await;
}
