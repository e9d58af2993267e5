//! A store with locks that a test takes by hand, and a dashboard for it.

use std::{process::Command, sync::Arc, time::Duration};

use leasewarden::{InstanceId, LockService, StreamName, Ttl};
use leasewarden_faultproxy::FaultProxy;
use leasewarden_harness::{Namespace, Process, Store, eventually_within, http, leasewarden};
use serde_json::{Value, json};

/// A dashboard notices a silent store, and its return, only after time-outs and pauses of its own.
pub(crate) const PATIENCE: Duration = Duration::from_secs(120);

pub(crate) struct Streams {
    locks: Arc<dyn LockService>,
    pub store: Store,
}

impl Streams {
    pub(crate) fn new(store: Store) -> Self {
        Self {
            locks: store.locks(),
            store,
        }
    }

    pub(crate) fn in_a_file() -> Self {
        Self::new(Store::file())
    }

    /// Only the program goes through the proxy.
    pub(crate) async fn in_leases() -> (Self, FaultProxy) {
        let mut namespace = Namespace::new("dashboard").await;
        let proxy = namespace.behind_proxy();
        (Self::new(namespace.into()), proxy)
    }

    pub(crate) fn namespace(&self) -> &Namespace {
        self.store.namespace().unwrap()
    }

    /// Takes a lock for an hour, and returns its token.
    pub(crate) async fn lead(&self, stream: &str, holder: &str) -> String {
        self.lead_for(stream, holder, 3600).await
    }

    pub(crate) async fn lead_for(&self, stream: &str, holder: &str, seconds: u64) -> String {
        let (stream, holder) = (StreamName::new(stream).unwrap(), InstanceId::new(holder).unwrap());
        let ttl = Ttl::from_secs(seconds).unwrap();
        let grant = self.locks.try_acquire(&stream, &holder, ttl).await.unwrap();
        grant.token.unwrap().get().to_string()
    }

    pub(crate) async fn release(&self, stream: &str, holder: &str) {
        let (stream, holder) = (StreamName::new(stream).unwrap(), InstanceId::new(holder).unwrap());
        self.locks.release(&stream, &holder).await.unwrap();
    }

    /// Changes what the holder of a Lease has reported about its work. This reaches states that take real work minutes.
    pub(crate) async fn report(&self, stream: &str, work: Value) {
        const TERM: &str = "leasewarden.dev/term";
        let lease = self.namespace().lease(stream).await;
        let mut term: Value =
            serde_json::from_str(lease["metadata"]["annotations"][TERM].as_str().unwrap()).unwrap();
        term["work"] = work;
        let patch = json!({"metadata": {"annotations": {TERM: term.to_string()}}});
        self.namespace().patch(stream, patch).await;
    }

    /// Options choose the store, because the commands that the page offers repeat them.
    pub(crate) fn command(&self, arguments: &[&str]) -> Command {
        let mut command = leasewarden(arguments);
        command.args(self.store.options());
        command
    }

    pub(crate) async fn dashboard(&self, options: &[&str]) -> Dashboard {
        let mut process = Process::start(self.command(&["dashboard", "--listen=127.0.0.1:0"]).args(options));
        let url = process.line().await;
        Dashboard { process, url }
    }
}

pub(crate) struct Dashboard {
    #[allow(dead_code, reason = "only `tests/browser` ends it early")]
    pub process: Process,
    pub url: String,
}

impl Dashboard {
    /// Waits until the page's data for this query is as wanted.
    pub(crate) async fn view(&self, query: &str, is_wanted: impl Fn(&Value) -> bool) -> Value {
        let url = format!("{}/view.json?{query}", self.url.trim_end_matches('/'));
        eventually_within(PATIENCE, &url, async || {
            let reply = http::get(&url).await;
            let view: Value = serde_json::from_str(&reply.body).unwrap();
            if is_wanted(&view) {
                Ok(view)
            } else {
                Err(reply.body)
            }
        })
        .await
    }
}
