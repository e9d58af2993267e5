//! Lists and watches one kind of object. After an error, it decides how long to wait, and whether to list again.

use std::{fmt::Debug, future::ready, time::Duration};

use futures_util::{Stream, StreamExt, TryStreamExt, stream::unfold};
use kube::{
    Api, Resource, ResourceExt,
    core::DeserializeGuard,
    runtime::{
        reflector::{ObjectRef, Store},
        watcher::{Config, Error, Event, watcher},
    },
};
use serde::de::DeserializeOwned;
use tokio::time::{Instant, sleep};

use super::connection::explain;
use crate::{
    LockError,
    program::targets,
    support::{
        backoff::backoff,
        last_logged::{LOG_AGAIN, LastLogged},
    },
};

/// How long a watch lasts before it is renewed. If its connection dies silently, that is noticed 5 s later.
const WATCH_SECONDS: u32 = 30;
const FIRST_PAUSE: Duration = Duration::from_secs(1);
/// The longest backoff for [`Recovery::Resume`]. After an outage, all statuses may be late by this much.
const LONGEST_PAUSE: Duration = Duration::from_secs(8);
/// The longest backoff for [`Recovery::List`]. It is longer because the user may have permission to list, but not to watch.
const LONGEST_LIST_PAUSE: Duration = Duration::from_secs(30);

/// How a watch goes on after an error.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Recovery {
    /// Go on without a new list where that is possible. The caller does not learn when the watch works again.
    Resume,
    /// Always list again, so that [`Event::InitDone`] says when the watch works again. An object that cannot be read is an error too.
    List,
}

/// The events of a watch, and each of its failures. It never ends. Apply the events to `store`.
pub(crate) fn watch<K>(
    api: Api<DeserializeGuard<K>>,
    config: Config,
    recovery: Recovery,
    store: Store<K>,
) -> impl Stream<Item = Result<Event<K>, LockError>>
where
    K: Resource<DynamicType = ()> + Clone + DeserializeOwned + Debug + Send + 'static,
{
    let start = move || watcher(api.clone(), config.clone().timeout(WATCH_SECONDS)).boxed();
    let state = (start(), start, Retries::default());
    let events = unfold(state, move |(mut events, start, mut retries)| async move {
        retries.wait().await;
        let mut event = events.next().await?;
        if recovery == Recovery::List {
            event = event.and_then(refuse_unreadable);
        }
        if let Err(error) = &event {
            retries.failed(&K::plural(&()), error, recovery);
            if recovery == Recovery::List || !can_resume(error) {
                events = start();
            }
        }
        Some((event, (events, start, retries)))
    });
    events
        .map_err(problem)
        .try_filter_map(move |event| ready(Ok(readable(event, &store))))
}

#[derive(Default)]
struct Retries {
    failures: u32,
    /// The backoff before the next retry.
    pause: Option<Duration>,
    last_try: Option<Instant>,
    logged: LastLogged,
}

impl Retries {
    fn failed(&mut self, resource: &str, error: &Error, recovery: Recovery) {
        // Reset the backoff only after a whole watch period without an error. A successful list does not show that the watch works.
        if self
            .last_try
            .is_some_and(|at| at.elapsed().as_secs() >= WATCH_SECONDS.into())
        {
            self.failures = 0;
        }
        self.failures += 1;
        let longest = match recovery {
            Recovery::Resume => LONGEST_PAUSE,
            Recovery::List => LONGEST_LIST_PAUSE,
        };
        self.pause = Some(backoff(FIRST_PAUSE, longest, self.failures).max(retry_after(error)));
        if is_unexpected(error) && self.logged.is_due((), LOG_AGAIN) {
            tracing::warn!(target: targets::OPERATOR_WATCH, %resource, %error, "the watch reported an error. Trying again");
        } else {
            tracing::debug!(target: targets::OPERATOR_WATCH, %resource, %error, "the watch failed");
        }
    }

    async fn wait(&mut self) {
        if let Some(pause) = self.pause.take() {
            sleep(pause).await;
            self.last_try = Some(Instant::now());
        }
    }
}

fn problem(error: Error) -> LockError {
    match error {
        Error::InitialListFailed(error) | Error::WatchStartFailed(error) | Error::WatchFailed(error) => {
            explain(error)
        }
        error => LockError::Unknown(error.to_string()),
    }
}

/// Whether the watch can resume without a new list. Left alone, kube retries the same resourceVersion even if that causes the error.
fn can_resume(error: &Error) -> bool {
    match error {
        // A list would add to the load of a busy API server.
        Error::WatchStartFailed(kube::Error::Api(status)) | Error::WatchError(status) => status.code == 429,
        Error::WatchFailed(kube::Error::ReadEvents(_)) => true,
        _ => false,
    }
}

/// Whether the error needs a warning. The client logs failed requests. A compaction (410) and a broken connection are normal.
fn is_unexpected(error: &Error) -> bool {
    match error {
        Error::WatchError(status) => status.code != 410,
        Error::InitialListFailed(error) => matches!(error, kube::Error::SerdeError(_)),
        Error::WatchStartFailed(_) | Error::WatchFailed(kube::Error::ReadEvents(_)) => false,
        _ => true,
    }
}

/// The delay that a watch's ERROR event asks for. The client handles the `Retry-After` header of a reply by itself.
fn retry_after(error: &Error) -> Duration {
    let Error::WatchError(status) = error else {
        return Duration::ZERO;
    };
    let seconds = status
        .details
        .as_ref()
        .map_or(0, |details| details.retry_after_seconds);
    Duration::from_secs(seconds.into()).min(crate::support::retry_after::LONGEST)
}

fn refuse_unreadable<K>(event: Event<DeserializeGuard<K>>) -> Result<Event<DeserializeGuard<K>>, Error> {
    match &event {
        Event::Apply(DeserializeGuard(Err(error))) | Event::InitApply(DeserializeGuard(Err(error))) => Err(
            Error::WatchFailed(kube::Error::SerdeError(serde::de::Error::custom(error))),
        ),
        _ => Ok(event),
    }
}

/// An object that cannot be read counts as missing, in a list and in a watch alike.
fn readable<K: Resource<DynamicType = ()> + Clone>(
    event: Event<DeserializeGuard<K>>,
    store: &Store<K>,
) -> Option<Event<K>> {
    let read = |object: DeserializeGuard<K>| {
        let (kind, name) = (K::kind(&()), object.name_any());
        let warn = |error: &_| tracing::warn!(target: targets::OPERATOR_WATCH, %kind, name, %error, "ignoring an object that cannot be read");
        object.0.inspect_err(warn).ok()
    };
    let read_or_delete = |object: DeserializeGuard<K>, event: fn(K) -> Event<K>| {
        let key = ObjectRef::new(&object.name_any()).within(&object.namespace().unwrap_or_default());
        let deleted = || store.get(&key).map(|stored| Event::Delete(K::clone(&stored)));
        read(object).map(event).or_else(deleted)
    };
    match event {
        Event::Apply(object) => read_or_delete(object, Event::Apply),
        Event::Delete(object) => read_or_delete(object, Event::Delete),
        Event::Init => Some(Event::Init),
        Event::InitApply(object) => read(object).map(Event::InitApply),
        Event::InitDone => Some(Event::InitDone),
    }
}
