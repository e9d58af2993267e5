//! An API server for Leases, without sockets. It cannot show how a real server behaves: `tests/integration` does that.

use std::{
    collections::BTreeMap,
    sync::{Arc, Mutex},
    time::Duration,
};

use futures_util::{
    StreamExt,
    stream::{self, BoxStream},
};
use serde_json::{Value, json};
use tokio::{
    sync::{Semaphore, watch},
    time::sleep,
};

use crate::{
    lease::protocol::time::whole_seconds,
    lock::{Clock, TokioClock},
    support::mutex::lock,
};

/// How many requests priority and fairness runs at once.
pub(super) const SEATS: u32 = 3;

#[derive(Clone)]
pub(super) struct Server {
    pub(super) clock: TokioClock,
    /// Every change, as a watch reports it. Version 1 is the first.
    pub(super) events: watch::Sender<Vec<Value>>,
    leases: Arc<Mutex<BTreeMap<String, Value>>>,
    /// The status of an access review, for each verb that it does not allow. Only reviews obey this.
    pub(super) verdicts: watch::Sender<Vec<(&'static str, Value)>>,
    pub(super) seats: Arc<Semaphore>,
}

impl Server {
    pub(super) fn new() -> Self {
        fastrand::seed(1);
        let clock = TokioClock::new();
        let events = watch::Sender::default();
        Self {
            clock,
            events,
            leases: Arc::default(),
            verdicts: watch::Sender::default(),
            seats: Arc::new(Semaphore::new(SEATS as usize)),
        }
    }

    pub(super) fn get(&self, name: &str) -> Option<Value> {
        lock(&self.leases).get(name).cloned()
    }

    /// Makes a change of this `kind`, whoever asks for it.
    pub(super) fn store(&self, kind: &str, mut lease: Value) -> Value {
        let version = (self.events.borrow().len() + 1).to_string();
        let written = jiff::Timestamp::from_second(whole_seconds(self.clock.wall())).unwrap();
        let metadata = &mut lease["metadata"];
        metadata["resourceVersion"] = json!(version);
        metadata["managedFields"] = json!([{"time": written.to_string(), "fieldsV1": {"f:spec": {}}}]);
        if kind == "ADDED" {
            metadata["uid"] = json!(version);
        }
        let name = metadata["name"].as_str().unwrap().to_owned();
        match kind {
            "DELETED" => lock(&self.leases).remove(&name),
            _ => lock(&self.leases).insert(name, lease.clone()),
        };
        self.events
            .send_modify(|events| events.push(json!({"type": kind, "object": lease})));
        lease
    }

    /// Returns the status code and the body of the reply.
    pub(super) fn answer(&self, verb: &str, name: &str, sent: Value) -> (u16, Value) {
        let version = |lease: &Value| lease["metadata"]["resourceVersion"].as_str().map(str::to_owned);
        match (verb, self.get(name)) {
            ("review", _) => {
                let verdicts = self.verdicts.borrow();
                let asked = &sent["spec"]["resourceAttributes"]["verb"];
                let verdict = verdicts.iter().find(|(verb, _)| asked == verb);
                let status = verdict.map_or(json!({"allowed": true}), |(_, status)| status.clone());
                (201, json!({"status": status}))
            }
            ("get", Some(found)) => (200, found),
            ("get", None) => failure(404, "NotFound", name),
            ("create", None) => (201, self.store("ADDED", sent)),
            ("update", Some(found)) if version(&sent).is_none_or(|sent| Some(sent) == version(&found)) => {
                (200, self.store("MODIFIED", sent))
            }
            _ => failure(409, "Conflict", name),
        }
    }

    /// The page that the `query` asks for.
    pub(super) fn list(&self, query: &str) -> Value {
        let leases = lock(&self.leases);
        let leases: Vec<_> = leases
            .values()
            .filter(|lease| is_selected(query, lease))
            .collect();
        let first = number(query, "continue=").unwrap_or(0);
        let end = first + number(query, "limit=").unwrap_or(leases.len());
        let items: Vec<_> = leases.iter().take(end).skip(first).collect();
        let version = self.events.borrow().len();
        let next = (end < leases.len()).then(|| end.to_string());
        json!({"metadata": {"resourceVersion": version.to_string(), "continue": next}, "items": items})
    }

    /// The changes after the version in the `query`, until its time is up.
    pub(super) fn watch(&self, query: &str) -> BoxStream<'static, Value> {
        let next = number(query, "resourceVersion=").unwrap();
        let events = stream::unfold((self.events.subscribe(), next), |(mut events, next)| async move {
            let event = events.wait_for(|events| events.len() > next).await.ok()?[next].clone();
            Some((event, (events, next + 1)))
        });
        let selector = query.to_owned();
        events
            .filter(move |event| std::future::ready(is_selected(&selector, &event["object"])))
            .take_until(sleep(Duration::from_secs(
                number(query, "timeoutSeconds=").unwrap() as u64,
            )))
            .boxed()
    }
}

/// Whether a query selects the `notes`, `one` lock or `all` Leases.
pub(super) fn selects(query: &str) -> &'static str {
    if query.contains("%3Dreplica") {
        "notes"
    } else if query.contains("fieldSelector") {
        "one"
    } else {
        "all"
    }
}

fn is_selected(query: &str, lease: &Value) -> bool {
    let name = lease["metadata"]["name"].as_str().unwrap();
    match selects(query) {
        "notes" => name.contains("leasewarden.replica."),
        "one" => query
            .split('&')
            .any(|pair| pair.strip_prefix("fieldSelector=metadata.name%3D") == Some(name)),
        _ => true,
    }
}

fn number(query: &str, key: &str) -> Option<usize> {
    query
        .split('&')
        .find_map(|pair| pair.strip_prefix(key)?.parse().ok())
}

pub(super) fn failure(code: u16, reason: &str, name: &str) -> (u16, Value) {
    let details = json!({"name": name, "kind": "leases"});
    (
        code,
        json!({"kind": "Status", "status": "Failure", "reason": reason, "code": code, "details": details}),
    )
}
