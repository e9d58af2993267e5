//! What a stored checkpoint means. Any field may be missing, as in the format of commit 4b267a7e, or have another type, because people edit it too.

use jiff::Timestamp;
use mongodb::bson::{Bson, Document, doc};

use crate::change_stream::{Namespace, Position};

/// A checkpoint as it was read. The default has no fields.
#[derive(Default)]
pub(crate) struct Checkpoint {
    pub(super) document: Document,
    /// The id of its collection. `None` if the user may not list collections.
    pub(super) origin: Option<Bson>,
}

/// The last error that a follower has recorded.
pub(crate) struct LastError<'a> {
    pub(crate) time: Option<Timestamp>,
    pub(crate) message: &'a str,
    /// The name of the event, if one has caused the error.
    pub(crate) event: Option<&'a str>,
    /// Whether the stream has not moved since.
    pub(crate) blocks: bool,
    /// The position after the event, the drop or the rename.
    pub(crate) skip_to: Option<&'a Document>,
}

impl Checkpoint {
    pub(crate) fn position(&self) -> Option<&Document> {
        self.document.get_document("resumeToken").ok()
    }

    /// The followed collection or database, for people.
    pub(crate) fn source(&self) -> Option<String> {
        Namespace::of(&self.document).map(|source| source.to_string())
    }

    pub(crate) fn saved_at(&self) -> Option<Timestamp> {
        date(&self.document)
    }

    pub(crate) fn token(&self) -> Option<&Bson> {
        self.document.get("token")
    }

    pub(crate) fn has_pending_rebuild(&self) -> bool {
        self.document.contains_key("rebuild")
    }

    /// Where the stream goes on after the pending rebuild. `None` until a leader has begun the rebuild.
    pub(crate) fn rebuild_position(&self) -> Option<&Document> {
        let rebuild = self.document.get_document("rebuild").ok()?;
        rebuild.get_document("resumeToken").ok()
    }

    /// Whether the checkpoint was copied from another collection. `None` if that cannot be checked.
    pub(crate) fn is_foreign(&self) -> Option<bool> {
        match self.document.get("origin")? {
            Bson::Null => Some(true),
            stored => Some(stored != self.origin.as_ref()?),
        }
    }

    pub(crate) fn last_error(&self) -> Option<LastError<'_>> {
        let error = self.document.get_document("lastError").ok()?;
        Some(LastError {
            time: date(error),
            message: error.get_str("message").unwrap_or_default(),
            event: error.get_str("event").ok(),
            blocks: error.get_document("after").ok() == self.position(),
            skip_to: error.get_document("skipTo").ok(),
        })
    }

    /// A filter that matches this checkpoint only while `fields` still have the values that were read.
    pub(super) fn with_same(&self, fields: &[&str]) -> Document {
        let same = |field: &str| {
            let condition = match self.document.get(field) {
                Some(value) => doc! { "$eq": value },
                None => doc! { "$exists": false },
            };
            (field.to_owned(), condition.into())
        };
        ["_id"].iter().chain(fields).copied().map(same).collect()
    }
}

/// The time in the oplog at which a position is.
pub(crate) fn time_of(position: &Document) -> Option<Timestamp> {
    Some(Position::new(position.clone())?.wall_time())
}

pub(super) fn date(document: &Document) -> Option<Timestamp> {
    Timestamp::from_millisecond(document.get_datetime("time").ok()?.timestamp_millis()).ok()
}
