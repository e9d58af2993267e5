//! Lists and watches the Leases of one [`Scope`].
//!
//! The watch only makes standbys quicker. While it fails, they notice a release only when the lock would have expired. The watch selects
//! Leases by label, because other programs may keep Leases in the same namespace.

use std::{convert::Infallible, sync::Mutex, time::Duration};

use futures_util::TryStreamExt;
use kube::{
    Client,
    api::{ListParams, WatchParams},
    core::{ObjectList, WatchEvent},
};
use tokio::{
    sync::watch::Sender,
    time::{Instant, sleep, timeout},
};

use super::{
    api,
    protocol::wire::{LABEL_SELECTOR, LOCK_AND_NOTE_SELECTOR, Lease, NOTE_SELECTOR},
};
use crate::{
    lock::chain,
    support::{
        backoff::backoff,
        last_logged::{LOG_AGAIN, LastLogged},
        log::log,
        mutex::lock,
        request_log::{Subject, logged},
        retry_after::obeying_retry_after,
        telemetry::LEASE,
    },
};

/// The Leases that a watch selects.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Scope<'a> {
    /// All locks and notes of the namespace.
    All,
    Notes,
    /// The lock whose Lease has this name.
    Lock(&'a str),
}

impl Scope<'_> {
    pub(super) fn has_lock(self, lease: &str) -> bool {
        self == Scope::All || self == Scope::Lock(lease)
    }

    pub(super) fn has_notes(self) -> bool {
        matches!(self, Self::All | Self::Notes)
    }
}

pub(super) enum Update {
    Lease(Box<Lease>),
    /// This Lease was deleted, or somebody removed its labels.
    Gone(String),
    /// One page of a list. If the list fails, no page has `is_last`.
    Page {
        leases: Vec<Lease>,
        is_first: bool,
        is_last: bool,
    },
    /// This process may not list or watch the Leases. The string is the API server's message.
    Forbidden(String),
}

/// Where to resume after an error.
#[derive(Default)]
struct Position {
    /// The continue token, while a list is in progress.
    next_page: Option<String>,
    /// The resourceVersion to watch from, once the list is complete.
    version: Option<String>,
}

/// Lists are paged, because many thousands of old Leases in one reply would exhaust the memory of a Pod, and delay its renewals.
const PAGE_SIZE: u32 = 500;
/// The server ends a watch after this long, which shows that the watch is alive.
const WATCH_SECONDS: u32 = 40;
/// After this long without an event or an end, the watch is dead. Standbys may miss a release for so long, whatever the TTL is.
const IDLE_TIMEOUT: Duration = Duration::from_secs(WATCH_SECONDS as u64 + 5);
/// A watch that breaks after this much silence counts as an outage. hyper closes a connection after 6 s without a reply to its pings, but
/// does not report that cause. With a long TTL, a healthy watch is just as silent. A false alarm only makes a standby's controller list its
/// objects again.
const UNANSWERED_PING: Duration = Duration::from_millis(5500);
/// The time limit of a page, and of the beginning of a watch.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(30);
const BACKOFF_MIN: Duration = Duration::from_millis(200);
const BACKOFF_MAX: Duration = Duration::from_secs(5);
/// A watch that lasts this long resets the backoff. This exceeds [`REQUEST_TIMEOUT`], so that a list that times out does not reset it.
const STABLE: Duration = Duration::from_secs(40);
const FORBIDDEN_BACKOFF: Duration = Duration::from_secs(60);

/// Watches until it is dropped. `down_since` has the start of a present outage.
pub(super) async fn watch(
    client: Client,
    scope: Scope<'_>,
    down_since: Sender<Option<Instant>>,
    on_update: impl Fn(Update) + Send + Sync,
) {
    let last_update = Mutex::new(Instant::now());
    let on_update = |update| {
        *lock(&last_update) = Instant::now();
        down_since.send_if_modified(|since| since.take().is_some());
        on_update(update);
    };
    let client = obeying_retry_after(client);
    let mut position = Position::default();
    let mut failures = 0;
    let mut last_logged = LastLogged::default();
    loop {
        let began = Instant::now();
        let Err(error) = list_and_watch(&client, scope, &mut position, &on_update).await;
        let code = match &error {
            kube::Error::Api(status) => Some(status.code),
            _ => None,
        };
        // Report an outage only after silence or a failed list. A closed watch is not enough, because some proxies close every watch.
        let updated_at = *lock(&last_update);
        // There may be no notes, so their silence means nothing.
        let was_silent = code.is_none() && scope != Scope::Notes && updated_at.elapsed() > UNANSWERED_PING;
        let list_failed = position.version.is_none() && !matches!(code, Some(403 | 429));
        if was_silent || list_failed {
            let outage_began = if was_silent { updated_at } else { Instant::now() };
            down_since.send_modify(|since| *since = since.or(Some(outage_began)));
        }
        // After a 429, resume without an expensive list. After any other error, list again, because the resourceVersion may be the cause.
        if code != Some(429) {
            position = Position::default();
        }
        // A successful list does not reset the backoff, because each watch after it may fail at once.
        failures = if began.elapsed() > STABLE { 1 } else { failures + 1 };
        let namespace = client.default_namespace().to_owned();
        match error {
            kube::Error::Api(status) if status.code == 403 => {
                on_update(Update::Forbidden(status.message));
                sleep(FORBIDDEN_BACKOFF).await;
            }
            error => {
                let error = chain(&error);
                // The API server may just be restarting, so warn only after a few failures, or if it reports an error of its own.
                let lasts = failures == 5 || (failures == 1 && code == Some(500));
                if lasts && last_logged.is_due((), LOG_AGAIN) {
                    log!(
                        warn, target: LEASE, namespace, error,
                        "cannot watch leases. Until this works, a standby notices a release only when the lock would have expired"
                    );
                } else {
                    log!(debug, target: LEASE, namespace, error, "watching leases failed, trying again");
                }
                sleep(backoff(BACKOFF_MIN, BACKOFF_MAX, failures)).await;
            }
        }
    }
}

/// Lists first, unless there is a `version` to continue from. Returns the error that ended the watch.
async fn list_and_watch(
    client: &Client,
    scope: Scope<'_>,
    Position { next_page, version }: &mut Position,
    on_update: &(impl Fn(Update) + Sync),
) -> kube::Result<Infallible> {
    let leases = api::leases(client.default_namespace());
    let (labels, name) = match scope {
        Scope::All => (LOCK_AND_NOTE_SELECTOR, None),
        Scope::Notes => (NOTE_SELECTOR, None),
        Scope::Lock(name) => (LABEL_SELECTOR, Some(name)),
    };
    let field_selector = name.map(|name| format!("metadata.name={name}"));
    let name = name.unwrap_or("*");
    while version.is_none() {
        let mut params = ListParams::default().labels(labels).limit(PAGE_SIZE);
        params.continue_token.clone_from(next_page);
        params.field_selector.clone_from(&field_selector);
        let request = leases.list(&params).map_err(kube::Error::BuildRequest)?;
        let list = within(REQUEST_TIMEOUT, client.request::<ObjectList<Lease>>(request));
        let list = logged(Subject::Lease, name, "LIST", list).await?;
        *next_page = list.metadata.continue_.filter(|token| !token.is_empty());
        let is_last = next_page.is_none();
        *version = is_last.then(|| list.metadata.resource_version.unwrap_or_default());
        on_update(Update::Page {
            leases: list.items,
            is_first: params.continue_token.is_none(),
            is_last,
        });
    }
    let params = WatchParams {
        field_selector,
        ..WatchParams::default()
    }
    .labels(labels)
    .timeout(WATCH_SECONDS);
    loop {
        let request = leases
            .watch(&params, version.as_deref().unwrap_or_default())
            .map_err(kube::Error::BuildRequest)?;
        let events = within(REQUEST_TIMEOUT, client.request_events::<Lease>(request));
        let mut events = std::pin::pin!(logged(Subject::Lease, name, "WATCH", events).await?);
        // An idle timeout leads to a new list. Just watching again would not help behind a proxy that buffers replies.
        while let Some(event) = within(IDLE_TIMEOUT, events.try_next()).await? {
            match event {
                WatchEvent::Added(lease) | WatchEvent::Modified(lease) => {
                    *version = lease.metadata.resource_version.clone().or(version.take());
                    on_update(Update::Lease(Box::new(lease)));
                }
                WatchEvent::Deleted(lease) => {
                    *version = lease.metadata.resource_version.or(version.take());
                    on_update(Update::Gone(lease.metadata.name));
                }
                WatchEvent::Bookmark(bookmark) => *version = Some(bookmark.metadata.resource_version),
                // This is usually 410: the version is too old, and a new list is needed.
                WatchEvent::Error(status) => return Err(kube::Error::Api(status)),
            }
        }
        // If the server closes each watch at once, do not call it in a tight loop.
        sleep(BACKOFF_MIN).await;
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
            let watching = watch(Client::new(server, "ns"), Scope::All, down_since.clone(), drop);
            timeout(Duration::from_secs(120), watching).await.unwrap_err();
            assert_eq!(seen.has_changed().unwrap(), is_outage, "{list}");
        }
    }
}
