//! An event as the server has sent it. Nothing here fails on a user's data, because messages must be able to name an invalid event.

use mongodb::{
    bson::{Document, RawDocument, RawDocumentBuf, Utf8Lossy, error::Error as BsonError},
    error::Error,
};

use super::position::Position;
use crate::support::text::{printable, shorten};

/// The most bytes of a key in a message.
const KEY_MAX: usize = 200;

#[derive(Debug, Clone)]
pub(super) struct Event {
    pub(super) position: Position,
    pub(super) raw: RawDocumentBuf,
    /// The reason why the server cannot send the event. If this is set, `raw` has only the fields that identify the event.
    pub(super) unreadable: Option<Error>,
}

impl Event {
    pub(super) fn operation(&self) -> Option<&str> {
        self.raw.get_str("operationType").ok()
    }

    /// The document in `field`, with invalid UTF-8 replaced.
    pub(super) fn document(&self, field: &str) -> Option<Document> {
        let lossy = Utf8Lossy::<Document>::try_from(self.raw.get_document(field).ok()?);
        Some(lossy.ok()?.0)
    }

    /// For example `insert in shop.orders with the key { "_id": 1 }`. The pipeline may have removed each part.
    pub(super) fn name(&self) -> String {
        let mut words = vec![self.operation().unwrap_or("event").to_owned()];
        if let Some(ns) = self.document("ns") {
            let parts = ["db", "coll"].map(|part| ns.get_str(part).ok());
            words.push(format!(
                "in {}",
                parts.into_iter().flatten().collect::<Vec<_>>().join(".")
            ));
        }
        words.push(match self.document("documentKey") {
            Some(key) => format!("with the key {}", shorten(&key.to_string(), KEY_MAX)),
            None => format!("at {}", self.position.time()),
        });
        printable(&words.join(" "))
    }
}

/// Joins the fragments that `$changeStreamSplitLargeEvent` makes of a large event. Each fragment has some of the event's fields.
#[derive(Debug, Default)]
pub(super) struct Fragments {
    /// The encoded fields so far. They are copied as bytes, because their text may be invalid.
    fields: Vec<u8>,
    count: i32,
}

pub(super) enum Joined {
    /// An event. If it was split, it has the `_id` of its last fragment.
    Whole(RawDocumentBuf),
    Incomplete,
    /// The stream began inside an event.
    Orphan,
}

impl Fragments {
    pub(super) fn is_empty(&self) -> bool {
        self.count == 0
    }

    pub(super) fn add(&mut self, raw: &RawDocument) -> Result<Joined, BsonError> {
        let numbers = raw.get_document("splitEvent").ok();
        let number = |name| numbers?.get_i32(name).ok();
        let (Some(number), Some(last)) = (number("fragment"), number("of")) else {
            return Ok(Joined::Whole(raw.to_owned()));
        };
        self.count += 1;
        if number != self.count {
            return Ok(Joined::Orphan);
        }
        let (mut offset, mut id) = (size_of::<i32>(), &[][..]);
        for field in raw.iter_elements() {
            let field = field?;
            // The type, the name with its final zero, and the value.
            let bytes = &raw.as_bytes()[offset..][..1 + field.key().len() + 1 + field.size()];
            offset += bytes.len();
            match field.key().as_str() {
                "_id" => id = bytes,
                "splitEvent" => {}
                _ => self.fields.extend_from_slice(bytes),
            }
        }
        if number < last {
            return Ok(Joined::Incomplete);
        }
        let fields = std::mem::take(self).fields;
        let length = i32::try_from(size_of::<i32>() + id.len() + fields.len() + 1).unwrap_or(i32::MAX);
        RawDocumentBuf::from_bytes([&length.to_le_bytes(), id, &fields, &[0]].concat()).map(Joined::Whole)
    }
}
