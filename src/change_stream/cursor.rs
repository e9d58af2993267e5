//! Reads the events after a checkpoint, and decides when the checkpoint is saved.

use std::time::{Duration, Instant, UNIX_EPOCH};

use mongodb::{
    ClientSession, Database,
    bson::{Document, doc, serialize_to_document, serialize_to_raw_document_buf},
    change_stream::{
        ChangeStream,
        event::{ChangeStreamEvent, OperationType, ResumeToken},
    },
    error::{Error, ErrorKind},
    options::ChangeStreamOptions,
};
use serde::de::DeserializeOwned;

use super::{
    checkpoint::{CHECKPOINTS, Checkpoint},
    error::FollowError,
};
use crate::{Leadership, support::telemetry::CHANGE_STREAM};

/// A save after each event would limit the rate to that of majority writes. A crash repeats the events of this long.
const SAVE_INTERVAL: Duration = Duration::from_secs(1);
/// Keeps the position of a quiet stream inside the oplog.
const IDLE_SAVE_INTERVAL: Duration = Duration::from_secs(10);

const OWN_COLLECTIONS: [&str; 3] = [CHECKPOINTS, "_leasewarden_tokens", "_fw_locks"];

/// The collection or database to follow, with its settings.
#[derive(Debug, Clone)]
pub(super) struct Source {
    pub(super) database: Database,
    pub(super) collection: Option<String>,
    pub(super) pipeline: Vec<Document>,
    pub(super) options: ChangeStreamOptions,
    pub(super) checkpoints: Database,
}

impl Source {
    async fn watch(
        &self,
        options: ChangeStreamOptions,
    ) -> Result<ChangeStream<ChangeStreamEvent<Document>>, Error> {
        let mut pipeline = self.pipeline.clone();
        if let Some(name) = &self.collection {
            let collection = self.database.collection::<Document>(name);
            return collection.watch().pipeline(pipeline).with_options(options).await;
        }
        // The server takes much longer for a `$match` on `ns` that most events pass. The user's own filters stay in front, where it can
        // apply them to the oplog.
        let filters = pipeline
            .iter()
            .take_while(|stage| stage.contains_key("$match"))
            .count();
        let is_own = doc! { "$in": ["$ns.coll", OWN_COLLECTIONS.as_slice()] };
        pipeline.insert(
            filters,
            doc! { "$redact": { "$cond": [is_own, "$$PRUNE", "$$KEEP"] } },
        );
        self.database
            .watch()
            .pipeline(pipeline)
            .with_options(options)
            .await
    }

    async fn watch_after(
        &self,
        position: Option<ResumeToken>,
    ) -> Result<ChangeStream<ChangeStreamEvent<Document>>, Error> {
        let mut options = self.options.clone();
        options.start_after = position;
        options.resume_after = None;
        options.start_at_operation_time = None;
        self.watch(options).await
    }

    async fn first_position(&self) -> Result<ResumeToken, Error> {
        let mut options = self.options.clone();
        // Only an empty batch tells the position before the first event.
        options.batch_size = Some(0);
        let position = self.watch(options).await?.resume_token();
        position.ok_or_else(|| ErrorKind::MissingResumeToken.into())
    }
}

pub(super) struct Cursor<T: DeserializeOwned> {
    source: Source,
    events: ChangeStream<ChangeStreamEvent<T>>,
    /// How far `events` has got. `None` until its first answer.
    reached: Option<ResumeToken>,
    checkpoint: Checkpoint,
    /// All events up to here are handled, but the checkpoint does not say so yet.
    unsaved: Option<ResumeToken>,
    saved_at: Instant,
}

impl<T: DeserializeOwned> Cursor<T> {
    pub(super) async fn open(source: &Source, leadership: &Leadership) -> Result<Self, FollowError> {
        let (mut checkpoint, mut position) = Checkpoint::claim(&source.checkpoints, leadership).await?;
        if position.is_none() {
            checkpoint
                .save(position.insert(source.first_position().await?))
                .await?;
            let stream = leadership.stream();
            tracing::warn!(target: CHANGE_STREAM, %stream, "{stream} had no checkpoint, so earlier events are not handled");
        }
        Ok(Self {
            source: source.clone(),
            events: source.watch_after(position).await?.with_type(),
            reached: None,
            checkpoint,
            unsaved: None,
            saved_at: Instant::now(),
        })
    }

    /// Waits for an event. Returns `None`, with the checkpoint saved, if the work should stop.
    pub(super) async fn next(
        &mut self,
        leadership: &Leadership,
    ) -> Result<Option<ChangeStreamEvent<T>>, FollowError> {
        loop {
            if self.saved_at.elapsed() >= SAVE_INTERVAL {
                self.save().await?;
            }
            let next = tokio::select! {
                biased;
                next = self.events.next_if_any() => next.map_err(FollowError::from),
                () = leadership.stop_requested() => break,
            };
            // The events of a batch come without a wait, so nothing else would check the leadership between them.
            if leadership.is_stop_requested() {
                break;
            }
            if self.has_rewound(&next) {
                self.events = self.source.watch_after(self.reached.take()).await?.with_type();
                continue;
            }
            match next {
                Ok(Some(event)) if event.operation_type != OperationType::Invalidate => {
                    self.reached = Some(event.id.clone());
                    leadership.set_lag(age(&event));
                    return Ok(Some(event));
                }
                Ok(None) if self.events.is_alive() => {
                    self.reached = self.events.resume_token();
                    leadership.progress();
                    leadership.set_lag(Duration::ZERO);
                    if self.saved_at.elapsed() >= IDLE_SAVE_INTERVAL {
                        self.unsaved.clone_from(&self.reached);
                    }
                }
                // If the pipeline hides the `invalidate` event, the cursor just ends.
                Ok(_) => {
                    let resume_token =
                        serialize_to_document(&self.events.resume_token()).map_err(Error::from)?;
                    return Err(self.fail(FollowError::Invalidated { resume_token }).await);
                }
                Err(error) => return Err(self.fail(error).await),
            }
        }
        if !leadership.is_valid() {
            return Err(leadership.lost().await.into());
        }
        self.save().await?;
        Ok(None)
    }

    /// If the driver (3.9) needs two tries to resume, it forgets its position, and starts where it was opened.
    fn has_rewound(&self, next: &Result<Option<ChangeStreamEvent<T>>, FollowError>) -> bool {
        let Some(reached) = self.reached.as_ref().and_then(sort_key) else {
            return false;
        };
        match next {
            Ok(Some(event)) => sort_key(&event.id).is_some_and(|key| key <= reached),
            Ok(None) => self
                .events
                .resume_token()
                .as_ref()
                .and_then(sort_key)
                .is_some_and(|key| key < reached),
            Err(error) => matches!(error, FollowError::HistoryLost(_)),
        }
    }

    pub(super) fn mark_handled(&mut self, position: ResumeToken) {
        self.unsaved = Some(position);
    }

    /// Starts a transaction whose commit moves the checkpoint to `position`.
    pub(super) async fn start_transaction(
        &mut self,
        position: &ResumeToken,
    ) -> Result<&mut ClientSession, FollowError> {
        self.checkpoint.start_transaction(position).await?;
        self.saved_at = Instant::now();
        Ok(&mut self.checkpoint.session)
    }

    /// Saves what was handled before `error`. If that fails too, those events are only repeated.
    pub(super) async fn fail(&mut self, error: FollowError) -> FollowError {
        let _ = self.save().await;
        error
    }

    async fn save(&mut self) -> Result<(), FollowError> {
        if let Some(position) = self.unsaved.take() {
            self.checkpoint.save(&position).await?;
            self.saved_at = Instant::now();
        }
        Ok(())
    }
}

/// How long ago the change was made, by this machine's clock.
fn age<T>(event: &ChangeStreamEvent<T>) -> Duration {
    let made = event
        .cluster_time
        .map(|at| UNIX_EPOCH + Duration::from_secs(at.time.into()));
    made.and_then(|made| made.elapsed().ok()).unwrap_or_default()
}

/// MongoDB encodes a position so that its text sorts in the order of the stream.
fn sort_key(position: &ResumeToken) -> Option<String> {
    Some(
        serialize_to_raw_document_buf(position)
            .ok()?
            .get_str("_data")
            .ok()?
            .to_owned(),
    )
}
