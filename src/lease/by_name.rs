//! Watches for single Leases. A Role with `resourceNames` permits a list or a watch only if it selects one of these names.

use std::{
    sync::{Arc, Mutex, atomic::Ordering::Relaxed},
    time::Duration,
};

use tokio::{
    sync::{Semaphore, watch::Sender},
    time::Instant,
};
use tokio_util::task::AbortOnDropHandle;

use super::{
    stream::StreamState,
    watch::{Scope, Update, watch},
};
use crate::{
    lock::Clock,
    support::{last_logged::LastLogged, log::log, mutex::lock, telemetry::LEASE},
};

/// The most Leases that are watched by name. The watches share one connection, and an API server allows 100 requests on a connection.
const MAX_WATCHES: usize = 90;
/// How often an unused watch is looked for and stopped. A standby drops its handle for each request, which should not restart the watch.
const LINGER: Duration = Duration::from_secs(5);
const WARN_AGAIN: Duration = Duration::from_secs(3600);

pub(super) struct NamedWatches {
    /// A separate client, so that these watches cannot use up the HTTP/2 streams that renewals need.
    client: kube::Client,
    clock: Arc<dyn Clock>,
    permits: Arc<Semaphore>,
    pub(super) down_since: Sender<Option<Instant>>,
    warned: Mutex<LastLogged>,
}

impl NamedWatches {
    pub(super) fn new(client: kube::Client, clock: Arc<dyn Clock>) -> Self {
        Self {
            client,
            clock,
            down_since: Sender::new(None),
            permits: Arc::new(Semaphore::new(MAX_WATCHES)),
            warned: Mutex::default(),
        }
    }

    /// Starts a watch for `stream`, unless it has one. The watch ends soon after the last returned handle is dropped. `None` if
    /// [`MAX_WATCHES`] are running.
    pub(super) fn ensure(self: &Arc<Self>, stream: &Arc<StreamState>) -> Option<Arc<AbortOnDropHandle<()>>> {
        let mut task = lock(&stream.named_watch);
        if task.is_some() {
            return task.clone();
        }
        let Ok(permit) = Arc::clone(&self.permits).try_acquire_owned() else {
            self.warn(format!("at most {MAX_WATCHES} Leases are watched by name"));
            return None;
        };
        stream.is_watched_by_name.store(false, Relaxed);
        // The stream owns the task, so the task must not keep the stream alive.
        let this = Arc::clone(self);
        let name = Arc::clone(&stream.lease);
        let stream = Arc::downgrade(stream);
        let watching = self.clock.runtime().spawn(async move {
            let _permit = permit;
            let apply = |update| {
                if let Some(stream) = stream.upgrade() {
                    this.apply(&stream, update);
                }
            };
            let end_when_unused = async {
                loop {
                    tokio::time::sleep(LINGER).await;
                    let Some(stream) = stream.upgrade() else { break };
                    lock(&stream.named_watch).take_if(|task| Arc::strong_count(task) == 1);
                }
            };
            tokio::join!(
                watch(
                    this.client.clone(),
                    Scope::Lock(&name),
                    this.down_since.clone(),
                    apply
                ),
                end_when_unused
            );
        });
        *task = Some(Arc::new(AbortOnDropHandle::new(watching)));
        task.clone()
    }

    fn apply(&self, stream: &StreamState, update: Update) {
        stream
            .is_watched_by_name
            .store(!matches!(update, Update::Forbidden(_)), Relaxed);
        let learn = |lease| match lease {
            // Ignore the error of an unusable Lease. The next call that wants to lock it returns that error.
            Some(lease) => drop(stream.known().learn(self.clock.now(), self.clock.wall(), lease)),
            None => stream.known().mark_stale(),
        };
        match update {
            Update::Lease(lease) => learn(Some(*lease)),
            Update::Page { mut leases, .. } => learn(leases.pop()),
            Update::Gone(_) => learn(None),
            Update::Forbidden(error) => self.warn(error),
        }
        stream.changes.notify_waiters();
    }

    fn warn(&self, error: String) {
        if lock(&self.warned).is_due((), WARN_AGAIN) {
            let namespace = self.client.default_namespace().to_owned();
            log!(
                warn, target: LEASE, namespace, error,
                "missing permission: list and watch leases.coordination.k8s.io. Until you grant it, each standby sends a request every second"
            );
        }
    }
}
