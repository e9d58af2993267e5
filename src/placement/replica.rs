//! A process as a replica: each of its attempts to lead takes a [`Seat`], which says when to try and when to stop.

use std::{
    fmt,
    sync::{Arc, MutexGuard},
    time::{Duration, SystemTime},
};

use tokio::{
    select,
    time::{Instant, sleep, timeout},
};
use tokio_util::task::TaskTracker;

use super::{
    exchange::Exchange,
    note::{Key, Note, key},
    state::{Attempt, ReplicaState},
};
use crate::{
    lock::{Backend, FencingToken, InstanceId, StreamName, Ttl},
    support::{mutex::lock, request_log::log_wait},
};

/// A replica claims only when it has lacked its share for this long, or for two TTLs if that is shorter. In a rolling update, a new replica
/// gets its share anyway when an old one stops.
const SETTLE: Duration = Duration::from_secs(30);

/// Stops streams that others claim. After [`spread`](Self::spread), it also writes a note and claims its share. A drop withdraws the note.
pub(crate) struct Replica {
    exchange: Arc<Exchange>,
    /// Closed once the first seat has started the task.
    task: TaskTracker,
}

impl Replica {
    pub(crate) fn new(store: Arc<dyn Backend>, id: &InstanceId, name: &str) -> Self {
        let started = store.clock().wall().duration_since(SystemTime::UNIX_EPOCH);
        let mut state = ReplicaState::default();
        state.identity = Note {
            id: id.to_string(),
            name: name.to_owned(),
            started: u64::try_from(started.unwrap_or_default().as_millis()).unwrap_or(u64::MAX),
            ..Note::default()
        };
        Self {
            exchange: Arc::new(Exchange::new(store, state)),
            task: TaskTracker::new(),
        }
    }

    /// Turns spreading on. All replicas that have this name and set `shares_load` count as one.
    pub(crate) fn spread(&self, ttl: Ttl, shares_load: bool) {
        let mut state = self.state();
        state.claims.claim_delay = SETTLE.min(ttl.as_duration() * 2);
        state.settled_at = Some(Instant::now() + state.claims.claim_delay);
        state.identity.shares_load = shares_load;
    }

    /// Registers a standby for `stream`. Call this on the runtime of the instances, because the first call spawns the replica's task.
    pub(crate) fn seat(self: &Arc<Self>, stream: &StreamName, is_finite: bool) -> Seat {
        if self.task.close() {
            let exchange = Arc::clone(&self.exchange);
            self.task.spawn(async move { exchange.run().await });
        }
        let (mut state, key) = (self.state(), key(stream.as_str()));
        let number = state.next_attempt;
        state.next_attempt += 1;
        let attempt = Attempt {
            stream: stream.clone(),
            key,
            is_finite,
            token: None,
            stop: None,
        };
        state.attempts.insert(number, attempt);
        let replica = Arc::clone(self);
        Seat { replica, number, key }
    }

    /// Withdraws the note, so that nobody waits for this replica any more. Call it before the streams stop.
    pub(crate) async fn leave(&self, limit: Duration) {
        self.exchange.left.cancel();
        let spreads = self.state().settled_at.is_some();
        if spreads && !self.task.is_empty() {
            let _ = timeout(limit.min(Duration::from_secs(1)), self.task.wait()).await;
        }
    }

    /// The number of standbys of each stream that this replica leads, if it spreads.
    pub(crate) fn standbys(&self) -> std::collections::BTreeMap<StreamName, usize> {
        let state = self.state();
        let led = state
            .attempts
            .values()
            .filter(|attempt| !attempt.is_finite && attempt.token.and(state.settled_at).is_some());
        led.filter_map(|attempt| {
            let standbys = state.view.standbys(attempt.stream.as_str())?;
            Some((attempt.stream.clone(), standbys.len()))
        })
        .collect()
    }

    fn state(&self) -> MutexGuard<'_, ReplicaState> {
        lock(&self.exchange.state)
    }
}

impl Drop for Replica {
    fn drop(&mut self) {
        self.exchange.left.cancel();
    }
}

impl fmt::Debug for Replica {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Replica").finish_non_exhaustive()
    }
}

/// One attempt to lead a stream. Drop it after the release.
pub(crate) struct Seat {
    replica: Arc<Replica>,
    number: u64,
    key: Key,
}

impl Seat {
    /// Completes at once if this replica is next in line. Otherwise, it completes when the lock has stayed free for a head start.
    pub(crate) async fn wait_for_turn(&self, stream: &StreamName, instance: &InstanceId) {
        let head_start = || self.replica.state().head_start(self.key);
        let exchange = &self.replica.exchange;
        let store = &exchange.store;
        while !head_start().is_zero() {
            if store.looks_free(stream, instance).await {
                let time = head_start();
                log_wait(
                    stream,
                    format_args!(
                        "another replica or a pause is next in line, with a head start of {time:.1?}"
                    ),
                );
                let mut views = exchange.views.subscribe();
                select! {
                    () = sleep(head_start()) => {}
                    _ = views.wait_for(|()| head_start().is_zero()) => {}
                }
                if store.looks_free(stream, instance).await {
                    return;
                }
            }
            log_wait(
                stream,
                "the lock is held or paused, and this replica is not next in line",
            );
            store.changed(stream, instance, false).await;
        }
    }

    /// Records that this attempt now leads. `stop` is called if the stream should move.
    pub(crate) fn lead(&self, token: Option<FencingToken>, stop: impl FnOnce() + Send + 'static) {
        let token = token.map_or(0, FencingToken::get);
        self.replica
            .state()
            .lead(self.number, token, Box::new(stop), Instant::now());
    }
}

impl Drop for Seat {
    fn drop(&mut self) {
        let mut state = self.replica.state();
        if state
            .attempts
            .remove(&self.number)
            .is_some_and(|attempt| attempt.stop.is_some())
        {
            state.claims.work_ended(self.key, Instant::now());
        }
    }
}
