//! A cursor of the server, and its replies as they have arrived.

use std::time::Duration;

use futures_util::TryStreamExt;
use mongodb::{
    bson::{Array, Document, RawBsonRef, RawDocument, RawDocumentBuf, Timestamp},
    error::{Error, ErrorKind},
    raw_batch_cursor::{RawBatch, RawBatchCursor},
};

use super::{
    error::{FollowError, within},
    event::Event,
    position::Position,
};

pub(super) fn event(raw: RawDocumentBuf) -> Result<Event, FollowError> {
    Ok(Event {
        position: Position::in_field(&raw, "_id").ok_or_else(missing_position)?,
        raw,
        unreadable: None,
    })
}

/// The results in the reply to a command such as `listCollections`.
pub(super) fn first_batch(reply: &Document) -> Option<&Array> {
    reply.get_document("cursor").ok()?.get_array("firstBatch").ok()
}

fn missing_position() -> FollowError {
    FollowError::Mongo(ErrorKind::MissingResumeToken.into())
}

pub(super) struct Cursor(pub(super) RawBatchCursor);

impl Cursor {
    /// The first call returns the reply that opened the cursor. Do not call this after the [last](Batch::is_last) batch.
    pub(super) async fn next(&mut self, deadline: Duration) -> Result<Batch, FollowError> {
        let batch = within(deadline, self.0.try_next()).await?;
        batch.map(Batch).ok_or_else(missing_position)
    }
}

/// One reply of the server. It has at most 16 MiB.
pub(super) struct Batch(RawBatch);

impl Batch {
    pub(super) fn events(&self) -> Result<Vec<&RawDocument>, Error> {
        let values = self.0.doc_slices()?.into_iter();
        Ok(values
            .filter_map(|value| value.map(RawBsonRef::as_document).transpose())
            .collect::<Result<_, _>>()?)
    }

    /// The position up to which the server has searched.
    pub(super) fn end(&self) -> Result<Position, FollowError> {
        let end = self
            .cursor()
            .and_then(|cursor| Position::in_field(cursor, "postBatchResumeToken"));
        end.ok_or_else(missing_position)
    }

    /// The server's cluster time at this reply.
    pub(super) fn operation_time(&self) -> Option<Timestamp> {
        self.0.as_raw_document().get_timestamp("operationTime").ok()
    }

    pub(super) fn is_first(&self) -> bool {
        self.cursor()
            .is_some_and(|cursor| cursor.get_array("firstBatch").is_ok())
    }

    /// Whether the source was dropped or renamed. The pipeline may hide the event that says so.
    pub(super) fn is_last(&self) -> bool {
        self.cursor()
            .is_some_and(|cursor| cursor.get_i64("id").is_ok_and(|id| id == 0))
    }

    fn cursor(&self) -> Option<&RawDocument> {
        self.0.as_raw_document().get_document("cursor").ok()
    }
}
