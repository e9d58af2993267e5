//! Sends Kubernetes Events, folds repetitions into an Event series, and rate-limits Events per object and per namespace.
//!
//! kube's `Recorder` has no limits, and its names for Events are too long if the object has a long name.

use std::{collections::HashMap, sync::Mutex, time::Duration};

use jiff::Timestamp;
use k8s_openapi::{
    api::{core::v1::ObjectReference, events::v1::Event},
    apimachinery::pkg::apis::meta::v1::MicroTime,
};
use kube::{
    Api, Client,
    api::{Patch, PatchParams},
    runtime::events::EventType,
};
use serde_json::json;
use tokio::time::{Instant, timeout};

use super::{
    change::Change,
    context::{FIELD_MANAGER, write_params},
    discovery::NAME_MAX,
    limiter::FixedWindow,
};
use crate::{
    program::{targets, text::shorten},
    support::mutex::lock,
};

/// The API server's limits for `note` and `reportingInstance`, in bytes.
const NOTE_MAX: usize = 1024;
const INSTANCE_MAX: usize = 128;
/// The timeout is short, because the object's next reconcile waits until the Event is sent.
const SEND_TIMEOUT: Duration = Duration::from_secs(3);

/// The window of the rate limits. Normal and Warning Events count separately, so that a busy job does not crowd out its own
/// failures.
const PERIOD: Duration = Duration::from_secs(600);
const PER_OBJECT: usize = 20;
const PER_NAMESPACE: u64 = 1000;

pub(crate) struct Events {
    client: Client,
    instance: String,
    /// The current window of each namespace and Event type.
    periods: Mutex<HashMap<(String, EventType), Period>>,
}

/// The Events of one type that were sent in one namespace during the current window.
#[derive(Default)]
struct Period {
    window: FixedWindow,
    /// The Events that were sent, by the uid of their object.
    sent: HashMap<String, Vec<Sent>>,
    has_warned: bool,
}

/// An Event, or a repetition of it.
struct Sent {
    reason: &'static str,
    note: String,
    name: String,
    count: i32,
}

impl Period {
    /// Takes a permit for one Event, and counts it as a repetition if it is one. `None` if the object or its namespace is at its limit.
    fn admit(&mut self, uid: &str, reason: &'static str, note: String) -> Option<Sent> {
        let sent = self.sent.get(uid).map_or(&[][..], Vec::as_slice);
        if sent.len() >= PER_OBJECT || !self.window.try_acquire(PER_NAMESPACE, PERIOD, Instant::now()) {
            return None;
        }
        let earlier = sent
            .iter()
            .rfind(|sent| sent.reason == reason && sent.note == note);
        let (name, count) = earlier.map_or_default(|earlier| (earlier.name.clone(), earlier.count));
        Some(Sent {
            reason,
            note,
            name,
            count: count + 1,
        })
    }
}

impl Events {
    pub(crate) fn new(client: Client, instance: &str) -> Self {
        Self {
            client,
            instance: shorten(instance, INSTANCE_MAX),
            periods: Mutex::default(),
        }
    }

    /// Sends an Event on a best-effort basis, without a retry. The log says why Events are dropped.
    pub(crate) async fn publish(&self, change: &Change, regarding: &ObjectReference) {
        let type_ = change.type_;
        let key = (regarding.namespace.clone().unwrap_or_default(), type_);
        let uid = regarding.uid.clone().unwrap_or_default();
        let admitted = {
            let mut periods = lock(&self.periods);
            periods.retain(|_, period| !period.window.has_elapsed(PERIOD, Instant::now()));
            let period = periods.entry(key.clone()).or_default();
            period.admit(&uid, change.reason, shorten(&change.text, NOTE_MAX))
        };
        let result = match admitted {
            Some(event) => timeout(SEND_TIMEOUT, self.send(regarding, type_, event))
                .await
                .map_err(|_| "the API server is slow"),
            None => Err("there are too many"),
        };
        match (result, lock(&self.periods).get_mut(&key)) {
            (Ok(Ok(sent)), Some(period)) => period.sent.entry(uid).or_default().push(sent),
            (Err(cause), Some(period)) if !period.has_warned => {
                period.has_warned = true;
                tracing::warn!(
                    target: targets::OPERATOR_CHANGE, namespace = key.0, name = regarding.name,
                    "leaving out {type_:?} Events in this namespace, because {cause}. The statuses and this log still show the changes"
                );
            }
            // The client logs requests that fail.
            _ => {}
        }
    }

    /// Updates the series of a repeated Event, or else creates the Event.
    async fn send(
        &self,
        regarding: &ObjectReference,
        type_: EventType,
        mut sent: Sent,
    ) -> kube::Result<Sent> {
        let namespace = regarding.namespace.as_deref().unwrap_or_default();
        let api = Api::<Event>::namespaced(self.client.clone(), namespace);
        let now = MicroTime(Timestamp::now());
        if sent.count > 1 {
            let series = Patch::Merge(json!({"series": {"count": sent.count, "lastObservedTime": now}}));
            let params = PatchParams::apply(FIELD_MANAGER);
            match api.patch(&sent.name, &params, &series).await {
                // The earlier Event was deleted, so create a new one.
                Err(kube::Error::Api(status)) if status.code == 404 => {}
                result => return result.map(|_| sent),
            }
        }
        (sent.name, sent.count) = (name(regarding), 1);
        let type_name = match type_ {
            EventType::Normal => "Normal",
            EventType::Warning => "Warning",
        };
        let mut event = Event {
            regarding: Some(regarding.clone()),
            type_: Some(type_name.to_owned()),
            reason: Some(sent.reason.to_owned()),
            action: Some(sent.reason.to_owned()),
            note: Some(sent.note.clone()),
            event_time: Some(now),
            reporting_controller: Some(FIELD_MANAGER.to_owned()),
            reporting_instance: Some(self.instance.clone()),
            ..Event::default()
        };
        event.metadata.name = Some(sent.name.clone());
        api.create(&write_params(), &event).await.map(|_| sent)
    }
}

/// The name of the object and the time, as in client-go.
fn name(regarding: &ObjectReference) -> String {
    let time = format!(".{:x}", Timestamp::now().as_nanosecond());
    let object = regarding.name.as_deref().unwrap_or_default();
    // The names of objects are ASCII. A part of a name must end with a letter or a digit.
    let start = object.get(..NAME_MAX - time.len()).unwrap_or(object);
    start.trim_end_matches(['.', '-']).to_owned() + &time
}

#[cfg(test)]
mod tests {
    use std::{
        convert::Infallible,
        sync::{
            Arc,
            atomic::{AtomicUsize, Ordering},
        },
    };

    use http::{Request, Response};
    use kube::client::Body;

    use super::*;

    fn change(type_: EventType, text: &str) -> Change {
        Change {
            type_,
            reason: "Reason",
            text: text.to_owned(),
        }
    }

    #[tokio::test(start_paused = true)]
    async fn a_repetition_is_counted_unless_the_event_has_timed_out_or_was_deleted() {
        for (latency_ms, patch_code, expected) in [
            (2900, 200, "POST PATCH"),
            (3100, 200, "POST POST"),
            (0, 404, "POST PATCH POST"),
        ] {
            let methods = Arc::new(Mutex::new(Vec::new()));
            let seen = Arc::clone(&methods);
            let server = tower::service_fn(move |request: Request<Body>| {
                lock(&seen).push(request.method().to_string());
                let code: u16 = if request.method() == "PATCH" {
                    patch_code
                } else {
                    201
                };
                async move {
                    tokio::time::sleep(Duration::from_millis(latency_ms)).await;
                    let body = json!({"code": code}).to_string().into_bytes();
                    Response::builder().status(code).body(Body::from(body))
                }
            });
            let events = Events::new(Client::new(server, "default"), "pod");
            let regarding = ObjectReference::default();
            for _ in 0..2 {
                let change = change(EventType::Normal, "note");
                events.publish(&change, &regarding).await;
            }
            assert_eq!(lock(&methods).join(" "), expected);
        }
    }

    #[tokio::test(start_paused = true)]
    async fn a_flood_takes_no_events_from_other_objects_types_namespaces_or_times() {
        let requests = Arc::new(AtomicUsize::new(0));
        let counter = Arc::clone(&requests);
        let server = tower::service_fn(move |_: Request<Body>| {
            counter.fetch_add(1, Ordering::SeqCst);
            std::future::ready(Ok::<_, Infallible>(Response::new(Body::from(b"{}".to_vec()))))
        });
        let events = Events::new(Client::new(server, "default"), "pod");
        let sent = async |namespace: &str, objects: std::ops::Range<usize>, type_, each| {
            for object in objects {
                let regarding = ObjectReference {
                    namespace: Some(namespace.to_owned()),
                    uid: Some(object.to_string()),
                    ..ObjectReference::default()
                };
                for number in 0..each {
                    let change = change(type_, &format!("{}", number % 7));
                    events.publish(&change, &regarding).await;
                }
            }
            requests.swap(0, Ordering::SeqCst)
        };
        assert_eq!(sent("flood", 0..1, EventType::Normal, 2000).await, PER_OBJECT);
        assert_eq!(
            sent("flood", 1..2000, EventType::Normal, 1).await,
            usize::try_from(PER_NAMESPACE).unwrap() - PER_OBJECT
        );
        assert_eq!(sent("flood", 0..1, EventType::Warning, 1).await, 1);
        assert_eq!(sent("shop", 0..1, EventType::Normal, 1).await, 1);
        tokio::time::advance(PERIOD).await;
        assert_eq!(sent("flood", 0..1, EventType::Normal, 1).await, 1);
        assert_eq!(lock(&events.periods).len(), 1);
    }
}
