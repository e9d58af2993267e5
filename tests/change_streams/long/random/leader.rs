//! One leader: runs a follower, records what reaches its handler and its hook, and ends at a chosen event.

use std::{
    future::pending,
    sync::{
        Arc, Mutex,
        atomic::{AtomicBool, Ordering::SeqCst},
    },
    time::Duration,
};

use futures_util::FutureExt;
use leasewarden::{
    Leadership,
    change_stream::{DeadLetters, Decision, Failure, FollowError, Follower, HandlerError},
};
use mongodb::{
    ClientSession,
    bson::{RawDocumentBuf, doc},
    change_stream::event::ChangeStreamEvent,
};
use tokio::sync::Notify;

use super::{
    oracle::position_of,
    plan::Call,
    shapes::{Fields, Shape, delivered},
};
use crate::shop::request_stop;

pub(super) enum Seen {
    Handled(Fields),
    Failed {
        event: RawDocumentBuf,
        is_complete: bool,
        error: String,
    },
}

/// Each number counts the events that this leader has seen.
#[derive(Debug, Default)]
pub(super) struct Script {
    /// The handler fails once, when it gets to this event.
    pub(super) stumbles_at: Option<usize>,
    pub(super) ends_at: Option<usize>,
    /// Whether the hook tries each event twice.
    pub(super) retries: bool,
    /// Whether it ends by dropping the follower's future, rather than by a stop.
    pub(super) crashes: bool,
}

pub(super) struct Leader {
    leadership: Leadership,
    script: Script,
    letters: DeadLetters,
    /// With the position of each event.
    pub(super) seen: Mutex<Vec<(String, Seen)>>,
    has_stumbled: AtomicBool,
    crash: Notify,
}

impl Leader {
    pub(super) fn new(leadership: Leadership, letters: DeadLetters, script: Script) -> Arc<Self> {
        Arc::new(Self {
            leadership,
            script,
            letters,
            seen: Mutex::default(),
            has_stumbled: AtomicBool::new(false),
            crash: Notify::new(),
        })
    }

    pub(super) fn count(&self) -> usize {
        self.seen.lock().unwrap().len()
    }

    pub(super) fn has_ended(&self) -> bool {
        self.script.ends_at.is_some_and(|at| self.count() >= at)
    }

    pub(super) fn stop(&self) {
        request_stop(&self.leadership);
    }

    /// Returns whether it has ended cleanly.
    pub(super) async fn run<T: Shape>(
        self: &Arc<Self>,
        follower: Follower<T>,
        call: Call,
    ) -> Result<bool, FollowError> {
        let this = Arc::clone(self);
        let follower = follower.on_failure(async move |failure: Failure| this.decide(failure).await);
        let leadership = &self.leadership;
        let running = match call {
            Call::EachWithPlainClosure => follower
                .run_each(leadership, |event| self.handle(vec![event], None))
                .boxed_local(),
            Call::Each => follower
                .run_each(leadership, async |event| self.handle(vec![event], None).await)
                .boxed_local(),
            Call::Batches => follower
                .run_batches(leadership, async |events| self.handle(events, None).await)
                .boxed_local(),
            Call::InTransactions => follower
                .run_in_transactions(leadership, async |event, session| {
                    self.handle(vec![event], Some(session)).await
                })
                .boxed_local(),
            Call::BatchesInTransactions => follower
                .run_batches_in_transactions(leadership, async |events, session| {
                    self.handle(events, Some(session)).await
                })
                .boxed_local(),
        };
        tokio::select! {
            result = running => result.map(|()| true),
            () = self.crash.notified() => Ok(false),
        }
    }

    async fn handle<T: Shape>(
        &self,
        events: Vec<ChangeStreamEvent<T>>,
        session: Option<&mut ClientSession>,
    ) -> Result<(), HandlerError> {
        let positions: Vec<_> = events.iter().map(|event| position_of(&event.id)).collect();
        assert!(!events.is_empty());
        if let Some(session) = session {
            // MongoDB may abort any transaction. The audit shows whether an event was committed twice.
            self.seen
                .lock()
                .unwrap()
                .retain(|(position, _)| *position < positions[0]);
            let stream = self.leadership.stream().as_str();
            let entries = positions
                .iter()
                .map(|position| doc! { "stream": stream, "position": position });
            let audit = session.client().database("results").collection("audit");
            audit.insert_many(entries).session(session).await?;
        }
        let stumbles = self
            .script
            .stumbles_at
            .is_some_and(|at| self.count() + events.len() >= at);
        if stumbles && !self.has_stumbled.swap(true, SeqCst) {
            return Err("it has stumbled".into());
        }
        let handled = events.iter().map(|event| Seen::Handled(delivered(event)));
        self.seen
            .lock()
            .unwrap()
            .extend(positions.into_iter().zip(handled));
        self.end_if_due().await;
        Ok(())
    }

    async fn decide(&self, failure: Failure) -> Result<Decision, HandlerError> {
        let error = failure.error().to_string();
        let is_passing = error.contains("it has stumbled") || error.contains("TransientTransactionError");
        if is_passing || (self.script.retries && failure.attempt() == 1) {
            return Ok(Decision::Retry(Duration::ZERO));
        }
        self.letters.store(&failure).await?;
        let position = failure.position().get_str("_data").unwrap().to_owned();
        let (event, is_complete) = (failure.event().to_owned(), failure.is_complete());
        self.seen.lock().unwrap().push((
            position,
            Seen::Failed {
                event,
                is_complete,
                error,
            },
        ));
        self.end_if_due().await;
        Ok(Decision::Skip)
    }

    async fn end_if_due(&self) {
        if self.has_ended() {
            if self.script.crashes {
                self.crash.notify_one();
                return pending().await;
            }
            self.stop();
        }
    }
}
