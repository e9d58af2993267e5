//! The source of a follower, and the server's cursors on it.
//!
//! The cursors are plain aggregations. We avoid the driver's `watch`, because it hides where a batch ends, decodes an event before we can
//! see it, and resumes by itself without a deadline.

use std::time::Duration;

use mongodb::{
    Collection, Database,
    action::{Action, RunCommand},
    bson::{Bson, Document, Timestamp, doc, serialize_to_document},
    error::Error,
    options::{AggregateOptions, ChangeStreamOptions, ReadConcern},
};

use super::{
    checkpoint::CHECKPOINTS,
    cursor::{Cursor, event, first_batch},
    dead_letters::DEAD_LETTERS,
    error::{FollowError, within},
    event::Event,
    namespace::Namespace,
    position::Position,
};
use crate::stores::mongodb::{
    error::code,
    record::{LOCKS, TOKENS},
};

const OWN_COLLECTIONS: [&str; 4] = [CHECKPOINTS, DEAD_LETTERS, TOKENS, LOCKS];
const STARTING_POINTS: [&str; 3] = ["startAfter", "resumeAfter", "startAtOperationTime"];
/// Caps the server's wait for events. With a longer wait, a dead connection would look like a quiet stream, and saves would stall.
const LONGEST_WAIT: Duration = Duration::from_secs(5);
/// The server's wait for cursors that only look for existing events.
const SHORT_WAIT: Duration = Duration::from_millis(50);
/// The first deadline of a read. It doubles after each timeout in a row, because the server is silent while it searches a long oplog.
pub(super) const READ_DEADLINE: Duration = Duration::from_secs(15);
const API_STRICT_ERROR: i32 = 323;

#[derive(Debug, Clone)]
pub(super) struct Source {
    pub(super) database: Database,
    pub(super) collection: Option<Collection<Document>>,
    pub(super) pipeline: Vec<Document>,
    pub(super) options: ChangeStreamOptions,
    /// The time limit of each request to the source.
    pub(super) deadline: Duration,
}

/// Which part of the stream a cursor reads.
#[derive(Clone, Copy)]
pub(super) enum Span<'a> {
    /// The events after a position. The server fails if the event at that position does not pass the pipeline.
    After(&'a Position),
    /// Like `After`, but the event at the position need not pass the pipeline. A second position is the inclusive end of the span.
    Between(&'a Position, Option<&'a Position>),
    From(Timestamp),
}

impl Span<'_> {
    fn time(self) -> Timestamp {
        match self {
            Self::After(position) | Self::Between(position, _) => position.time(),
            Self::From(time) => time,
        }
    }

    fn start(self) -> Document {
        match self {
            Self::After(position) => doc! { "startAfter": position.token() },
            Self::Between(position, _) => doc! { "startAtOperationTime": position.next_time() },
            Self::From(time) => doc! { "startAtOperationTime": time },
        }
    }

    /// An expression that is true only for the events inside the span. `None` if the start option alone selects them.
    fn bounds(self) -> Option<Document> {
        let Self::Between(first, last) = self else {
            return None;
        };
        // Unlike a plain comparison, this one ignores the collation of the options.
        let order = |other: &Position| doc! { "$strcasecmp": ["$_id._data", other.data()] };
        let mut bounds = vec![doc! { "$gt": [order(first), 0] }];
        bounds.extend(last.map(|last| doc! { "$lte": [order(last), 0] }));
        Some(doc! { "$and": bounds })
    }
}

/// Makes each `$expr` of `filter` apply only inside `bounds`. The server evaluates an expression on a field such as `documentKey` on the
/// oplog, ahead of all stages. There it could fail on an event outside the bounds, and we would blame the wrong event. A stage in between
/// would also prevent that, but then the server would look up images first.
fn confine_expressions(filter: &mut Document, bounds: &Document) {
    for (name, value) in filter.iter_mut() {
        match (name.as_str(), value) {
            ("$expr", value) => {
                // An earlier stage may have moved `_id` away.
                let applies = doc! { "$or": [{ "$not": ["$_id._data"] }, bounds] };
                *value = doc! { "$cond": [applies, value.clone(), false] }.into();
            }
            ("$and" | "$or" | "$nor", Bson::Array(filters)) => {
                for filter in filters.iter_mut().filter_map(Bson::as_document_mut) {
                    confine_expressions(filter, bounds);
                }
            }
            _ => {}
        }
    }
}

impl Source {
    pub(super) fn namespace(&self) -> Namespace {
        Namespace {
            database: self.database.name().to_owned(),
            collection: self
                .collection
                .as_ref()
                .map(|collection| collection.name().to_owned()),
        }
    }

    pub(super) fn has_starting_point(&self) -> Result<bool, Error> {
        let spec = self.spec()?;
        Ok(STARTING_POINTS.iter().any(|name| spec.contains_key(name)))
    }

    /// Whether the server says that the source does not exist. We have to ask, because it opens a stream for any name, even a misspelt one.
    pub(super) async fn is_missing(&self) -> Result<bool, FollowError> {
        let (name, inherited) = match &self.collection {
            Some(collection) => (doc! { "$eq": collection.name() }, collection.selection_criteria()),
            None => (
                doc! { "$nin": OWN_COLLECTIONS.as_slice() },
                self.database.selection_criteria(),
            ),
        };
        // With these two options, the command needs no permission of its own.
        let list = doc! { "listCollections": 1, "filter": { "name": name }, "nameOnly": true, "authorizedCollections": true };
        let server = self.options.selection_criteria.as_ref().or(inherited).cloned();
        let list = self
            .database
            .run_command(list)
            .optional(server, RunCommand::selection_criteria);
        let reply = match within(self.deadline, list).await {
            Err(FollowError::Mongo(error)) if code(&error).is_some() => return Ok(false),
            reply => reply?,
        };
        Ok(first_batch(&reply).is_some_and(Vec::is_empty))
    }

    /// Returns the starting point in the options if `as_configured` is set and they have one. Otherwise returns the current position.
    pub(super) async fn first_position(&self, as_configured: bool) -> Result<Position, FollowError> {
        let mut spec = self.spec()?;
        if !as_configured {
            remove(&mut spec, &STARTING_POINTS);
        }
        self.position_at(spec, None).await
    }

    /// Makes the position of another source fit this one. If that is at an event which this source does not have, the server would refuse
    /// it, so this returns the position before all events of that time.
    pub(super) async fn adopt(&self, position: Position) -> Result<Position, FollowError> {
        let time = position.time();
        if !position.is_event() || self.has_event_at(time).await? {
            return Ok(position);
        }
        self.position_at(self.spec()?, Some(Span::From(time))).await
    }

    /// The position before the first drop or rename of the source since `time`. `None` if there is none, or the oplog cannot tell.
    pub(super) async fn before_drop(&self, time: Timestamp) -> Result<Option<Position>, FollowError> {
        let drops = doc! { "$match": { "operationType": "invalidate" } };
        let found = match self.search(Span::From(time), drops, 1).await {
            Err(FollowError::HistoryLost(_)) => return Ok(None),
            found => found?,
        };
        let Some(time) = found.first().map(|drop| drop.position.time()) else {
            return Ok(None);
        };
        self.position_at(self.spec()?, Some(Span::From(time)))
            .await
            .map(Some)
    }

    pub(super) async fn has_event_at(&self, time: Timestamp) -> Result<bool, FollowError> {
        let first = self.stubs(Span::From(time), 1).await?;
        Ok(first.first().is_some_and(|event| event.position.time() == time))
    }

    async fn position_at(&self, spec: Document, span: Option<Span<'_>>) -> Result<Position, FollowError> {
        // Only an empty batch tells the position before the first event.
        let options = self.aggregate_options(Some(0), None);
        let mut cursor = self.open(spec, span, self.pipeline.clone(), options).await?;
        cursor.next(self.deadline).await?.end()
    }

    /// Opens a cursor with the user's pipeline and options.
    pub(super) async fn events(&self, span: Span<'_>) -> Result<Cursor, FollowError> {
        let options = match span {
            // Ask for an empty first batch, so that no event can make this call fail.
            Span::Between(_, Some(_)) => self.aggregate_options(Some(0), Some(SHORT_WAIT)),
            _ => self.aggregate_options(self.options.batch_size, self.options.max_await_time),
        };
        self.open(self.spec()?, Some(span), self.pipeline.clone(), options)
            .await
    }

    /// The current position, if the pipeline has left out every event since `position`.
    pub(super) async fn end_if_quiet(&self, position: &Position) -> Result<Option<Position>, FollowError> {
        let (span, options) = (Some(Span::After(position)), self.aggregate_options(Some(1), None));
        let mut cursor = self
            .open(self.spec()?, span, self.pipeline.clone(), options)
            .await?;
        let batch = cursor.next(self.deadline).await?;
        let is_quiet = batch.events()?.is_empty() && !batch.is_last();
        Ok(Some(batch.end()?).filter(|end| is_quiet && end.is_after(position)))
    }

    /// Reads up to `count` events without their documents and without the user's pipeline, so that the server cannot fail on them.
    pub(super) async fn stubs(&self, span: Span<'_>, count: u32) -> Result<Vec<Event>, FollowError> {
        let stub = doc! { "$project": { "operationType": 1, "ns": 1, "documentKey": 1, "clusterTime": 1 } };
        self.search(span, stub, count).await
    }

    /// Reads up to `count` existing events without their images, through one stage of our own.
    async fn search(&self, span: Span<'_>, stage: Document, count: u32) -> Result<Vec<Event>, FollowError> {
        let mut spec = self.spec()?;
        remove(&mut spec, &["fullDocument", "fullDocumentBeforeChange"]);
        let options = self.aggregate_options(Some(count), Some(SHORT_WAIT));
        let open = |spec| self.open(spec, Some(span), vec![stage.clone()], options.clone());
        let mut expanded = spec.clone();
        // Include expanded events, because the position may be that of one, saved before the user changed the options.
        expanded.insert("showExpandedEvents", true);
        let mut cursor = match open(expanded).await {
            Err(FollowError::Mongo(error)) if code(&error) == Some(API_STRICT_ERROR) => open(spec).await?,
            cursor => cursor?,
        };
        let search = async {
            let mut batch = cursor.next(self.deadline).await?;
            let opened = batch.operation_time();
            let may_have_more = |searched| match opened {
                // A secondary that lags does not have the start yet.
                Some(opened) if opened < span.time() => searched <= span.time(),
                // `mongos` holds events back until it has heard from every shard.
                _ => Some(searched) < opened,
            };
            while batch.events()?.is_empty() && !batch.is_last() && may_have_more(batch.end()?.time()) {
                batch = cursor.next(self.deadline).await?;
            }
            batch
                .events()?
                .into_iter()
                .map(|raw| event(raw.to_owned()))
                .collect::<Result<_, FollowError>>()
        };
        within(self.deadline, search).await
    }

    /// Reads from a cursor that matches no event. If even that fails, an earlier error was not caused by an event.
    pub(super) async fn probe(&self) -> Result<(), FollowError> {
        let options = self.aggregate_options(Some(0), Some(SHORT_WAIT));
        let nothing = doc! { "$match": { "_id": 0 } };
        let mut cursor = self.open(Document::new(), None, vec![nothing], options).await?;
        cursor.next(self.deadline).await?;
        cursor.next(self.deadline).await.map(drop)
    }

    fn spec(&self) -> Result<Document, Error> {
        let mut spec = serialize_to_document(&self.options)?;
        spec.remove("comment");
        Ok(spec)
    }

    fn aggregate_options(&self, batch_size: Option<u32>, wait: Option<Duration>) -> AggregateOptions {
        let options = self.options.clone();
        AggregateOptions::builder()
            .batch_size(batch_size)
            .max_await_time(wait.map(|wait| wait.min(LONGEST_WAIT)))
            // Default to `majority`, not to the client's read concern, because the server refuses any other level.
            .read_concern(options.read_concern.unwrap_or_else(ReadConcern::majority))
            .selection_criteria(options.selection_criteria)
            .collation(options.collation)
            .comment(options.comment)
            .build()
    }

    async fn open(
        &self,
        mut spec: Document,
        span: Option<Span<'_>>,
        mut stages: Vec<Document>,
        mut options: AggregateOptions,
    ) -> Result<Cursor, FollowError> {
        if let Some(span) = span {
            remove(&mut spec, &STARTING_POINTS);
            spec.extend(span.start());
        }
        let mut pipeline = vec![doc! { "$changeStream": spec }];
        if let Some(bounds) = span.and_then(Span::bounds) {
            for filter in stages
                .iter_mut()
                .filter_map(|stage| stage.get_document_mut("$match").ok())
            {
                confine_expressions(filter, &bounds);
            }
            // The server applies this before it looks up images, so it cannot fail on an event outside the span.
            pipeline.push(doc! { "$match": { "$expr": bounds } });
        }
        let aggregate = match &self.collection {
            Some(collection) => collection.aggregate([pipeline, stages].concat()),
            None => {
                // A `$match` runs before images are looked up. The second branch never matches. It keeps the server from turning the
                // first into a filter on the oplog, which takes much longer if most events pass.
                let foreign = doc! { "ns.coll": { "$nin": OWN_COLLECTIONS.as_slice() } };
                pipeline.push(doc! { "$match": { "$or": [foreign, { "_id": 0 }] } });
                self.database.aggregate([pipeline, stages].concat())
            }
        };
        // Override the cluster's `defaultMaxTimeMS`, which would end each long search. Our own deadline expires first, and grows on retry.
        options.max_time = Some(self.deadline * 2);
        let batches = within(self.deadline, aggregate.with_options(options).batch()).await?;
        Ok(Cursor(batches))
    }
}

fn remove(spec: &mut Document, fields: &[&str]) {
    for field in fields {
        spec.remove(field);
    }
}
