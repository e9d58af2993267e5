//! A resume token, and the few fields that we read from it. The text of resume tokens sorts in the order of the stream.

use std::time::{Duration, SystemTime};

use jiff::SignedDuration;
use mongodb::bson::{Document, RawDocument, Timestamp};

/// A place in a change stream: that of an event, or a time up to which the server has searched.
#[derive(Debug, Clone, PartialEq)]
pub(crate) struct Position {
    token: Document,
    time: Timestamp,
}

impl Position {
    pub(crate) fn new(token: Document) -> Option<Self> {
        let data = token.get_str("_data").ok()?.strip_prefix("82")?;
        let number = |digits| u32::from_str_radix(data.get(digits)?, 16).ok();
        let time = Timestamp {
            time: number(0..8)?,
            increment: number(8..16)?,
        };
        Some(Self { token, time })
    }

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

    /// How long ago this position was current, by this machine's clock.
    pub(super) fn age(&self) -> Duration {
        SystemTime::from(self.wall_time()).elapsed().unwrap_or_default()
    }

    pub(super) fn is_after(&self, other: &Self) -> bool {
        self.data() > other.data()
    }

    /// Whether this is the position of an event. Otherwise it only marks how far the server has searched.
    pub(super) fn is_event(&self) -> bool {
        // The type comes after the time and the version.
        self.data().get(22..28) == Some("2C0100")
    }

    /// The earliest cluster time of a later event. This skips the time of an `invalidate` event, which would end the new stream again.
    pub(super) fn next_time(&self) -> Timestamp {
        // These bytes follow the time and the version. They mean "an event", "the first of its transaction" and "an invalidation".
        let is_invalidation = self.data().get(22..32) == Some("2C0100296F");
        Timestamp {
            increment: self.time.increment.saturating_add(is_invalidation.into()),
            ..self.time
        }
    }
}
