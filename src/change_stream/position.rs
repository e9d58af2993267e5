//! A resume token, and the little that we read from it. MongoDB encodes one so that its text sorts in the order of the stream.

use jiff::SignedDuration;
use mongodb::bson::{Document, RawDocument, Timestamp};

/// A place in a change stream: that of an event, or a time up to which the server has searched.
#[derive(Debug, Clone, PartialEq)]
pub(crate) struct Position {
    token: Document,
    time: Timestamp,
}

impl Position {
    /// `None` if `token` is no resume token.
    pub(crate) fn new(token: Document) -> Option<Self> {
        let data = token.get_str("_data").ok()?.strip_prefix("82")?;
        let number = |digits| u32::from_str_radix(data.get(digits)?, 16).ok();
        let time = Timestamp {
            time: number(0..8)?,
            increment: number(8..16)?,
        };
        Some(Self { token, time })
    }

    /// The position in a field of `document`.
    pub(super) fn in_field(document: &RawDocument, field: &str) -> Option<Self> {
        Self::new(document.get_document(field).ok()?.try_into().ok()?)
    }

    pub(super) fn token(&self) -> &Document {
        &self.token
    }

    pub(super) fn data(&self) -> &str {
        self.token.get_str("_data").unwrap_or_default()
    }

    /// The cluster time. All events of a transaction have the same.
    pub(super) fn time(&self) -> Timestamp {
        self.time
    }

    /// The cluster time as people read it, in whole seconds.
    pub(crate) fn wall_time(&self) -> jiff::Timestamp {
        jiff::Timestamp::UNIX_EPOCH + SignedDuration::from_secs(self.time.time.into())
    }

    pub(super) fn is_after(&self, other: &Self) -> bool {
        self.data() > other.data()
    }

    /// False if it only says how far the server has searched.
    pub(super) fn is_event(&self) -> bool {
        // The type comes after the time and the version.
        self.data().get(22..28) == Some("2C0100")
    }

    /// The earliest cluster time that a later event can have. A stream that included an `invalidate` event would end there again.
    pub(super) fn next_time(&self) -> Timestamp {
        // After the time and the version: "an event", "the first of its transaction", "an invalidation".
        let is_invalidation = self.data().get(22..32) == Some("2C0100296F");
        Timestamp {
            increment: self.time.increment.saturating_add(is_invalidation.into()),
            ..self.time
        }
    }
}
