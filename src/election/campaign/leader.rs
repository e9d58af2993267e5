//! Tracks the leader of a stream, for display and routing. No decision of the election depends on it.

use std::time::Duration;

use futures_util::future::BoxFuture;
use tokio::{runtime::Handle, sync::watch, task::spawn_blocking, time::sleep};

use crate::{
    election::{observer::Observer, settings::Settings},
    lock::{Holder, StreamName, backend_of},
};

const POLL: Duration = Duration::from_secs(1);

/// The leader of a stream, as far as this process knows. Get it from [`Election::leader`](super::Election::leader).
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub enum Leader {
    /// This process.
    ThisProcess,
    /// The process with this [name](crate::LeaderElector::name), which is that of its Pod by default. Never the name of this process, so
    /// you can forward a request to it.
    Other(String),
    /// Nobody that this process knows of: the stream is paused or changing hands, the store cannot be reached, or the holder has the name
    /// of this process. So give replicas on one machine a `POD_NAME` each.
    Unknown,
}

/// Two watch channels with a relay between them, so that the sender never blocks. With a single channel, a user who keeps the
/// value borrowed would block the thread that renews all locks.
pub(super) fn channel(runtime: &Handle) -> (watch::Sender<Leader>, watch::Receiver<Leader>) {
    let (sender, mut latest) = watch::channel(Leader::Unknown);
    let (relay, receiver) = watch::channel(Leader::Unknown);
    runtime.spawn(async move {
        while latest.changed().await.is_ok() {
            let relay = relay.clone();
            let leader = latest.borrow_and_update().clone();
            let _ = spawn_blocking(move || set(&relay, leader)).await;
        }
    });
    (sender, receiver)
}

fn set(sender: &watch::Sender<Leader>, leader: Leader) {
    sender.send_if_modified(|shown| {
        let has_changed = *shown != leader;
        *shown = leader;
        has_changed
    });
}

/// Publishes the leader, and resets the value to [`Leader::Unknown`] on drop.
pub(super) struct LeaderGuard<'a>(pub(super) &'a watch::Sender<Leader>);

impl LeaderGuard<'_> {
    pub(super) fn set(&self, leader: Leader) {
        set(self.0, leader);
    }
}

impl Drop for LeaderGuard<'_> {
    fn drop(&mut self) {
        self.set(Leader::Unknown);
    }
}

impl Observer for watch::Sender<Leader> {
    fn standing_by<'a>(&'a self, settings: &'a Settings, stream: &'a StreamName) -> BoxFuture<'a, ()> {
        Box::pin(publish_holder(self, settings, stream))
    }
}

/// Publishes the holder of the lock for `Election::leader`. Never completes.
async fn publish_holder(leader: &watch::Sender<Leader>, settings: &Settings, stream: &StreamName) {
    let locks = &*settings.locks;
    let shown = LeaderGuard(leader);
    let show = |holder: Option<&str>| {
        let name = holder.and_then(|holder| Holder::of(holder).replica());
        // The holder has our own name before the work begins, after a loss, and after a restart of the container. Hide that
        // name, because this process would otherwise forward requests to itself.
        let other = name.filter(|name| *name != settings.name);
        shown.set(other.map_or(Leader::Unknown, |name| Leader::Other(name.to_owned())));
    };
    if let Some(store) = backend_of(locks) {
        store.watch_holder(stream, &show).await;
    }
    loop {
        // Ignore errors here, because the standby's acquisitions already log them.
        let state = locks.lock_state(stream).await.ok().flatten();
        show(state.as_ref().map(|state| state.holder.as_str()));
        sleep(POLL).await;
    }
}
