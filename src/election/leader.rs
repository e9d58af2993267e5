//! Who leads a stream, as far as this process knows. Nothing decides by it.

use std::time::Duration;

use tokio::{sync::watch, time::sleep};

use super::instance::Instance;
use crate::lock::{Notes, pause_reason, replica_name};

const POLL: Duration = Duration::from_secs(1);

/// Who leads, from [`Election::leader`](super::Election::leader).
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub enum Leader {
    /// This process.
    ThisProcess,
    /// The process with this [name](super::LeaderElector::name), which is that of its Pod by default.
    Other(String),
    /// Nobody that this process knows of: the stream is paused or changing hands, or the store cannot be reached.
    Unknown,
}

/// Shows a leader until it is dropped.
pub(super) struct Shown<'a>(pub(super) &'a watch::Sender<Leader>);

impl Shown<'_> {
    pub(super) fn set(&self, leader: Leader) {
        self.0
            .send_if_modified(|shown| std::mem::replace(shown, leader) != *shown);
    }
}

impl Drop for Shown<'_> {
    fn drop(&mut self) {
        self.set(Leader::Unknown);
    }
}

impl Instance {
    /// Shows the holder of the lock while this instance stands by, if its elector wants that. Never completes.
    pub(super) async fn show_leader(&self) {
        let Some(leader) = &self.elector.leader else {
            return std::future::pending().await;
        };
        let (shown, locks) = (Shown(leader), &self.elector.locks);
        let show = |holder: Option<&str>| {
            // The store has this instance's id before the work begins. A request that is routed there would go round in a circle.
            let other = holder.filter(|holder| *holder != self.id.as_str() && pause_reason(holder).is_none());
            shown.set(other.map_or(Leader::Unknown, |holder| {
                Leader::Other(replica_name(holder).to_owned())
            }));
        };
        if let Some(Notes(store)) = locks.notes() {
            store.watch_holder(&self.stream, &show).await;
        }
        loop {
            // The standby's own requests log why a store fails.
            let state = locks.lock_state(&self.stream).await.ok().flatten();
            show(state.as_ref().map(|state| state.holder.as_str()));
            sleep(POLL).await;
        }
    }
}
