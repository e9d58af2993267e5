//! The fenced document that holds a stream's position. Its format must stay compatible: see `docs/checkpoints.md`.

use std::time::{Duration, Instant};

use mongodb::{
    ClientSession, Collection, Database,
    bson::{Bson, DateTime, Document, doc},
    error::{Error, ErrorKind, UNKNOWN_TRANSACTION_COMMIT_RESULT, WriteFailure},
    options::{CollectionOptions, ReadConcern, ReadPreference, SelectionCriteria, WriteConcern},
};

use super::{
    cursor::first_batch,
    error::{FollowError, WRITE_DEADLINE, within},
    event::Event,
    follower::Settings,
    namespace::Namespace,
    position::Position,
    source::Source,
};
use crate::{
    Leadership,
    lock::WorkProblem,
    stores::mongodb::error::{DUPLICATE_KEY, MAX_TIME_EXPIRED, UNAUTHORIZED, code},
    support::telemetry::CHANGE_STREAM,
};

pub(crate) const CHECKPOINTS: &str = "_leasewarden_checkpoints";

/// Saving after each event would limit throughput to that of majority writes. A crash repeats the events of about one interval.
pub(super) const SAVE_INTERVAL: Duration = Duration::from_secs(1);
/// How long [`Checkpoint::pass_filtered_events`] may delay a hand-over. Without its search, the next leader would have to do the same one.
const LAST_SEARCH_LIMIT: Duration = Duration::from_secs(5);
/// A claim that waits for this long is taken to be blocked by a transaction.
const CLAIM_LIMIT: Duration = Duration::from_secs(2);
const PRIMARY: SelectionCriteria = SelectionCriteria::ReadPreference(ReadPreference::Primary);

/// One of our own collections. Its settings do not depend on those that the user's client has.
pub(super) fn own_collection(database: &Database, name: &str) -> Collection<Document> {
    let options = CollectionOptions::builder()
        .write_concern(WriteConcern::majority())
        .read_concern(ReadConcern::local())
        .selection_criteria(PRIMARY);
    database.collection_with_options(name, options.build())
}

pub(super) struct Checkpoint {
    pub(super) collection: Collection<Document>,
    /// Matches the document until another follower claims it, or the command line changes it.
    fence: Document,
    pub(super) session: ClientSession,
    /// The follower's source, which is saved with each position.
    source: Namespace,
    pub(super) saved: Option<Bson>,
    saved_at: Instant,
    /// All events up to here are handled, but the document does not say so yet.
    unsaved: Option<Position>,
}

impl Checkpoint {
    /// Fences off all earlier followers, and returns the document as they have left it. If it was deleted, as by a drop of its database,
    /// it gets the position `last_saved` again.
    pub(super) async fn claim(
        settings: &Settings,
        leadership: &Leadership,
        last_saved: Option<&Bson>,
    ) -> Result<(Self, Document), FollowError> {
        let (database, source) = (&settings.checkpoints, settings.source.namespace());
        let stream = leadership.stream().as_str();
        let token = leadership.token().ok_or(FollowError::NoToken)?.get();
        let collection = own_collection(database, CHECKPOINTS);
        let mut session = within(WRITE_DEADLINE, database.client().start_session()).await?;
        let fence = doc! { "_id": stream, "token": token, "session": session.id() };

        let not_newer = doc! { "_id": stream, "token": { "$lte": token } };
        let restored = last_saved.map_or_default(|saved| doc! { "resumeToken": saved, "source": &source });
        // Setting the time forces a write even if the claim is already ours. A write waits for any commit whose reply was lost.
        let update = doc! { "$set": &fence, "$setOnInsert": &restored, "$currentDate": { "time": true } };
        let stored = loop {
            let claim = collection.find_one_and_update(not_newer.clone(), update.clone());
            let claim = claim.upsert(true).max_time(CLAIM_LIMIT).session(&mut session);
            match within(WRITE_DEADLINE, claim).await {
                Ok(stored) => break stored.unwrap_or(restored),
                Err(FollowError::Mongo(error)) => match code(&error) {
                    Some(DUPLICATE_KEY) => return Err(FollowError::StaleToken),
                    _ if leadership.is_stop_requested() => return Err(error.into()),
                    Some(MAX_TIME_EXPIRED) => {
                        within(WRITE_DEADLINE, abort_transaction(&collection, not_newer.clone())).await?;
                    }
                    // `CLAIM_LIMIT` can also expire while the write waits for slow secondaries. Retry in that case too.
                    _ if is_unconfirmed(&error) => {
                        tracing::warn!(target: CHANGE_STREAM, %stream, "no majority of MongoDB has confirmed the checkpoint of {stream} yet");
                    }
                    _ => return Err(error.into()),
                },
                Err(error) => return Err(error),
            }
            leadership.set_problem(Some(WorkProblem::Cause("cannot claim the checkpoint")));
        };
        let checkpoint = Self {
            collection,
            fence,
            session,
            source,
            saved: stored.get("resumeToken").cloned(),
            saved_at: Instant::now(),
            unsaved: None,
        };
        Ok((checkpoint, stored))
    }

    pub(super) async fn update(&mut self, mut update: Document) -> Result<(), FollowError> {
        update.insert("$currentDate", doc! { "time": true });
        let update = self.collection.update_one(self.fence.clone(), update);
        let result = within(WRITE_DEADLINE, update.session(&mut self.session)).await?;
        match result.matched_count {
            0 => Err(FollowError::Fenced),
            _ => Ok(()),
        }
    }

    /// Whether the command line or a deletion, and not another follower, has caused a [`FollowError::Fenced`].
    pub(super) async fn is_unclaimed(&self) -> Result<bool, FollowError> {
        let claimed = doc! { "_id": self.fence.get("_id"), "session": { "$exists": true } };
        let stored = within(WRITE_DEADLINE, self.collection.find_one(claimed)).await?;
        Ok(stored.is_none())
    }

    /// The fields that say where this follower is.
    pub(super) fn fields(&self, position: &Position) -> Document {
        doc! { "resumeToken": position.token(), "source": &self.source }
    }

    pub(super) fn position(&self) -> Option<Position> {
        Position::new(self.saved.as_ref()?.as_document()?.clone())
    }

    pub(super) fn mark_handled(&mut self, position: &Position) {
        self.unsaved = Some(position.clone());
    }

    pub(super) fn since_saved(&self) -> Duration {
        self.saved_at.elapsed()
    }

    pub(super) async fn save(&mut self) -> Result<(), FollowError> {
        if let Some(position) = self.unsaved.take() {
            self.update(doc! { "$set": self.fields(&position) }).await?;
            self.note_saved(&position);
        }
        Ok(())
    }

    pub(super) async fn save_at(&mut self, position: &Position) -> Result<(), FollowError> {
        self.mark_handled(position);
        self.save().await
    }

    pub(super) async fn save_if_due(&mut self) -> Result<(), FollowError> {
        if self.since_saved() >= SAVE_INTERVAL {
            self.save().await?;
        }
        Ok(())
    }

    /// At a stop, moves the saved position past the events that the pipeline has filtered out. If the stream is one of several parts, the
    /// others have handled those events, and a stream that continues all parts would repeat them. If this fails, no event is lost.
    pub(super) async fn pass_filtered_events(&mut self, mut source: Source) {
        let Some(saved) = self.position().filter(|_| !source.pipeline.is_empty()) else {
            return;
        };
        source.deadline = LAST_SEARCH_LIMIT;
        let pass = async {
            self.unsaved = source.end_if_quiet(&saved).await?;
            self.save().await
        };
        if let Err(error) = within(LAST_SEARCH_LIMIT, pass).await {
            tracing::debug!(target: CHANGE_STREAM, %error, "the checkpoint stays at the last handled event");
        }
    }

    pub(super) fn note_saved(&mut self, position: &Position) {
        (self.saved, self.saved_at) = (Some(position.token().into()), Instant::now());
    }

    /// Saves the position, and then the error that blocks the stream. `skip_to` is the position to which `--skip` would move.
    pub(super) async fn record(
        &mut self,
        message: String,
        event: Option<&Event>,
        skip_to: Option<&Document>,
    ) -> Result<(), FollowError> {
        self.save().await?;
        let mut error = doc! { "time": DateTime::now(), "message": message };
        if let Some(saved) = &self.saved {
            error.insert("after", saved);
        }
        if let Some(event) = event {
            error.insert("event", event.name());
        }
        if let Some(skip_to) = skip_to {
            error.insert("skipTo", skip_to);
        }
        self.update(doc! { "$set": { "lastError": error } }).await
    }

    /// Starts a transaction whose first write saves `position`. So a former leader fails before it calls its handler. And a transaction
    /// that stays open always blocks the next claim, which then aborts it.
    pub(super) async fn start_transaction(&mut self, position: &Position) -> Result<(), FollowError> {
        // Save any pending position now. If it were saved after a commit with an unknown result, it could move the checkpoint back.
        self.save().await?;
        let start = self.session.start_transaction().selection_criteria(PRIMARY);
        within(WRITE_DEADLINE, start.write_concern(WriteConcern::majority())).await?;
        self.update(doc! { "$set": self.fields(position) }).await
    }

    /// Commits. An inner error means that the transaction had no effect. After an outer error, the result is unknown until the next claim.
    pub(super) async fn commit(&mut self, position: &Position) -> Result<Result<(), Error>, FollowError> {
        match within(WRITE_DEADLINE, self.session.commit_transaction()).await {
            Err(FollowError::Mongo(error))
                if code(&error).is_some() && !error.contains_label(UNKNOWN_TRANSACTION_COMMIT_RESULT) =>
            {
                // Check whether the commit succeeded anyway. The error may come from the driver's retry, or from a `mongos` that was
                // interrupted while its shards committed.
                if !self.is_at(position).await? {
                    return Ok(Err(error));
                }
            }
            result => result?,
        }
        self.note_saved(position);
        Ok(Ok(()))
    }

    async fn is_at(&mut self, position: &Position) -> Result<bool, FollowError> {
        // Write first, because a write waits for the transaction to end, and a read does not.
        self.update(Document::new()).await?;
        let filter = doc! { "_id": self.fence.get("_id"), "resumeToken": position.token() };
        let stored = within(WRITE_DEADLINE, self.collection.find_one(filter)).await?;
        Ok(stored.is_some())
    }

    /// Ends the open transaction, if there is one. If that fails, the session's next request or the next claim ends it.
    pub(super) async fn abort(&mut self) {
        let _ = within(WRITE_DEADLINE, self.session.abort_transaction()).await;
    }
}

fn is_unconfirmed(error: &Error) -> bool {
    matches!(&*error.kind, ErrorKind::Write(WriteFailure::WriteConcernError(error)) if error.code == MAX_TIME_EXPIRED)
}

/// Aborts the open transaction of a killed or frozen leader. Otherwise, MongoDB would keep its locks for a minute or more.
pub(crate) async fn abort_transaction(
    collection: &Collection<Document>,
    filter: Document,
) -> Result<(), Error> {
    let stored = collection.find_one(filter).await?;
    if let Some(session) = stored.and_then(|mut stored| stored.remove("session")) {
        let admin = collection.client().database("admin");
        admin
            .run_command(doc! { "killSessions": [session] })
            .selection_criteria(PRIMARY)
            .await?;
    }
    Ok(())
}

/// The UUID of the collection of checkpoints, or `None` if the user may not list collections. A copy of the collection has another UUID. A
/// copy of the server's files keeps the UUID, which is safe, because it includes the oplog.
pub(crate) async fn origin(collection: &Collection<Document>) -> Result<Option<Bson>, Error> {
    let database = collection.client().database(&collection.namespace().db);
    let list = doc! { "listCollections": 1, "filter": { "name": collection.name() } };
    let reply = match database.run_command(list).selection_criteria(PRIMARY).await {
        Err(error) if code(&error) == Some(UNAUTHORIZED) => return Ok(None),
        reply => reply?,
    };
    let listed = first_batch(&reply).and_then(|batch| batch.first()?.as_document());
    Ok(listed.and_then(|listed| listed.get_document("info").ok()?.get("uuid").cloned()))
}
