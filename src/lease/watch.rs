//! One watch for the Leases of all streams, or a watch for one Lease.
//!
//! The watch only makes standbys quicker. While it fails, they notice a release only when the lock would have expired. The watch selects
//! Leases by label, because other programs may keep Leases in the same namespace.

use std::{convert::Infallible, sync::Mutex, time::Duration};

use futures_util::TryStreamExt;
use kube::{
    Client,
    api::{ListParams, WatchParams},
    core::{ObjectList, Request, WatchEvent},
};
use tokio::{
    sync::watch::Sender,
    time::{Instant, sleep, timeout},
};

use super::{
    api,
    wire::{LOCK_AND_NOTE_SELECTOR, Lease},
};
use crate::{
    lock::chain,
    support::{
        backoff::backoff,
        last_logged::{LOG_AGAIN, LastLogged},
        log::emit,
        mutex::lock,
        request_log::{Subject, logged},
        retry_after::obeying_retry_after,
        telemetry::LEASE,
    },
};

pub(super) enum Update {
    Lease(Box<Lease>),
    /// This Lease was deleted, or somebody removed its labels.
    Gone(String),
    /// A part of the Leases that the watch selects. A list that fails has no last page.
    Page {
        leases: Vec<Lease>,
        is_first: bool,
        is_last: bool,
    },
    /// This process has no permission to list or watch them. The text is the API server's.
    Forbidden(String),
}

/// Where to go on after an error.
#[derive(Default)]
struct Position {
    /// During a list.
    next_page: Option<String>,
    /// After a list.
    version: Option<String>,
}

/// A namespace may have many thousands of old Leases. In one reply, they would exhaust the memory of a Pod, and delay its renewals.
const PAGE: u32 = 500;
/// The server ends a watch after this long, which shows that the watch is alive.
const WATCH_SECONDS: u32 = 40;
/// After this long without an event or an end, the watch is dead. Standbys may miss a release for so long, whatever the TTL is.
const SILENCE: Duration = Duration::from_secs(WATCH_SECONDS as u64 + 5);
/// hyper does not say that it closed a connection for an unanswered ping, but that takes 6 s of silence. With a long TTL, a healthy watch
/// is as silent. If that one breaks, a standby's controller lists its objects without need.
const UNANSWERED_PING: Duration = Duration::from_millis(5500);
/// The time limit of a page, and of the beginning of a watch.
const ANSWER: Duration = Duration::from_secs(30);
const PAUSE: Duration = Duration::from_millis(200);
const PAUSE_MAX: Duration = Duration::from_secs(5);
/// If a watch lasts longer than this, it has worked. This is longer than [`ANSWER`], so a list that gets no reply does not
/// count.
const STABLE: Duration = Duration::from_secs(40);
const FORBIDDEN_PAUSE: Duration = Duration::from_secs(60);

/// Watches until it is dropped: all Leases, or only the one with this `name`. `down_since` has the start of a present outage.
pub(super) async fn watch(
    client: Client,
    name: Option<&str>,
    down_since: Sender<Option<Instant>>,
    tell: impl Fn(Update) + Send + Sync,
) {
    let heard = Mutex::new(Instant::now());
    let tell = |update| {
        *lock(&heard) = Instant::now();
        down_since.send_if_modified(|since| since.take().is_some());
        tell(update);
    };
    let namespace = client.default_namespace().to_owned();
    let client = obeying_retry_after(client);
    let fields = name.map(|name| format!("metadata.name={name}"));
    let mut position = Position::default();
    let leases = api::leases(&namespace);
    let mut failures = 0;
    let mut last_logged = LastLogged::default();
    loop {
        let began = Instant::now();
        let Err(error) = list_and_watch(&client, &leases, fields.clone(), &mut position, &tell).await;
        let code = match &error {
            kube::Error::Api(status) => Some(status.code),
            _ => None,
        };
        // A watch that was only closed shows no outage: some proxies close each one.
        let silent_since =
            Some(*lock(&heard)).filter(|heard| code.is_none() && heard.elapsed() > UNANSWERED_PING);
        if silent_since.is_some() || (position.version.is_none() && !matches!(code, Some(403 | 429))) {
            down_since.send_modify(|since| *since = since.or(silent_since).or(Some(Instant::now())));
        }
        // A list is expensive, so spare a busy server. After any other error, the version may be the cause.
        if code != Some(429) {
            position = Position::default();
        }
        // Do not reset this after a successful list, because each watch after it may fail at once.
        failures = if began.elapsed() > STABLE { 1 } else { failures + 1 };
        let namespace = namespace.clone();
        match error {
            kube::Error::Api(status) if status.code == 403 => {
                tell(Update::Forbidden(status.message));
                sleep(FORBIDDEN_PAUSE).await;
            }
            error => {
                let error = chain(&error);
                // The API server may just be restarting, so warn only after a few failures, or if it reports an error of its own.
                let warns = (failures == 5 || (failures == 1 && code == Some(500)))
                    && last_logged.is_due((), LOG_AGAIN);
                emit(move || {
                    if warns {
                        tracing::warn!(
                            target: LEASE, namespace, error,
                            "cannot watch leases. Until this works, a standby notices a release only when the lock would have expired"
                        );
                    } else {
                        tracing::debug!(target: LEASE, namespace, error, "watching leases failed, trying again");
                    }
                });
                sleep(backoff(PAUSE, PAUSE_MAX, failures)).await;
            }
        }
    }
}

/// Lists first, unless there is a `version` to continue from. Returns the error that ended the watch.
async fn list_and_watch(
    client: &Client,
    leases: &Request,
    field_selector: Option<String>,
    Position { next_page, version }: &mut Position,
    tell: &(impl Fn(Update) + Sync),
) -> kube::Result<Infallible> {
    while version.is_none() {
        let mut params = ListParams::default().labels(LOCK_AND_NOTE_SELECTOR).limit(PAGE);
        params.continue_token.clone_from(next_page);
        params.field_selector.clone_from(&field_selector);
        let request = leases.list(&params).map_err(kube::Error::BuildRequest)?;
        let list = within(ANSWER, client.request::<ObjectList<Lease>>(request));
        let list = logged(Subject::Lease, "*", "LIST", list).await?;
        *next_page = list.metadata.continue_.filter(|token| !token.is_empty());
        let is_last = next_page.is_none();
        *version = is_last.then(|| list.metadata.resource_version.unwrap_or_default());
        tell(Update::Page {
            leases: list.items,
            is_first: params.continue_token.is_none(),
            is_last,
        });
    }
    let params = WatchParams {
        field_selector,
        ..WatchParams::default()
    }
    .labels(LOCK_AND_NOTE_SELECTOR)
    .timeout(WATCH_SECONDS);
    loop {
        let request = leases
            .watch(&params, version.as_deref().unwrap_or_default())
            .map_err(kube::Error::BuildRequest)?;
        let events = within(ANSWER, client.request_events::<Lease>(request));
        let mut events = std::pin::pin!(logged(Subject::Lease, "*", "WATCH", events).await?);
        // Silence is an error, so a list follows. The next watch may be silent too, as behind a proxy that buffers replies.
        while let Some(event) = within(SILENCE, events.try_next()).await? {
            match event {
                WatchEvent::Added(lease) | WatchEvent::Modified(lease) => {
                    *version = lease.metadata.resource_version.clone().or(version.take());
                    tell(Update::Lease(Box::new(lease)));
                }
                WatchEvent::Deleted(lease) => {
                    *version = lease.metadata.resource_version.or(version.take());
                    tell(Update::Gone(lease.metadata.name));
                }
                WatchEvent::Bookmark(bookmark) => *version = Some(bookmark.metadata.resource_version),
                // This is usually 410: the version is too old, and a new list is needed.
                WatchEvent::Error(status) => return Err(kube::Error::Api(status)),
            }
        }
        // If the server closes each watch at once, do not call it in a tight loop.
        sleep(PAUSE).await;
    }
}

async fn within<T>(limit: Duration, answer: impl Future<Output = kube::Result<T>>) -> kube::Result<T> {
    let answer = timeout(limit, answer).await;
    answer.unwrap_or_else(|elapsed| Err(kube::Error::Service(elapsed.into())))
}

#[cfg(test)]
mod tests {
    use kube::client::Body;

    use super::*;

    #[tokio::test(start_paused = true)]
    async fn a_refusal_or_a_watch_that_is_closed_at_once_is_no_outage() {
        for (list, is_outage) in [(200, false), (403, false), (429, false), (502, true)] {
            let server = tower::service_fn(move |request: http::Request<Body>| async move {
                if request.uri().to_string().contains("watch=true") {
                    return Err("closed");
                }
                let body = if list == 200 {
                    r#"{"metadata":{"resourceVersion":"1"},"items":[]}"#
                } else {
                    "no"
                };
                Ok(http::Response::builder()
                    .status(list)
                    .body(Body::from(Vec::from(body)))
                    .unwrap())
            });
            let (down_since, seen) = tokio::sync::watch::channel(None);
            let watching = watch(Client::new(server, "ns"), None, down_since.clone(), drop);
            timeout(Duration::from_secs(120), watching).await.unwrap_err();
            assert_eq!(seen.has_changed().unwrap(), is_outage, "{list}");
        }
    }
}
