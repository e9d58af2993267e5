//! Decides which Leases a process watches. A process with few streams watches each by name, so that it does not pay for the other locks of
//! its namespace. With more streams, one watch for the whole namespace is cheaper.

use std::sync::Arc;

use futures_util::future::{join, join_all};
use kube::Client;

use super::{
    service::LeaseLockService,
    watch::{Scope, watch},
};

/// A process watches the whole namespace for good, once it has used more streams than this.
const FEW: usize = 4;

impl LeaseLockService {
    /// Makes the watches cover this Lease from now on.
    pub(super) fn cover(&self, lease: &Arc<str>) {
        self.first_leases.send_if_modified(|leases| {
            let is_new = leases.len() <= FEW && !leases.contains(lease);
            leases.extend(is_new.then(|| Arc::clone(lease)));
            is_new
        });
    }

    /// Watches until it is dropped.
    pub(super) async fn run_watches(self, client: Client) {
        let by_name = (0..FEW).map(|index| self.watch_by_name(&client, index));
        tokio::select! {
            biased;
            _ = self.nth_lease(FEW) => {}
            _ = join(self.watch_scope(&client, Scope::Notes), join_all(by_name)) => {}
        }
        self.watch_scope(&client, Scope::All).await;
    }

    async fn watch_by_name(&self, client: &Client, index: usize) {
        let lease = self.nth_lease(index).await;
        // While the Role does not cover the whole namespace, standbys start their own watches, which this one would double.
        self.notes.permitted().await;
        self.watch_scope(client, Scope::Lock(&lease)).await;
    }

    /// Completes when this process has used a Lease with this index.
    async fn nth_lease(&self, index: usize) -> Arc<str> {
        let mut leases = self.first_leases.subscribe();
        let leases = leases.wait_for(|leases| leases.len() > index).await;
        // The wait cannot fail, because `self` has the sender.
        leases.map_or_default(|leases| Arc::clone(&leases[index]))
    }

    async fn watch_scope(&self, client: &Client, scope: Scope<'_>) {
        let down_since = self.named_watches.down_since.clone();
        let apply = |update| self.apply(scope, update);
        watch(client.clone(), scope, down_since, apply).await;
    }
}
