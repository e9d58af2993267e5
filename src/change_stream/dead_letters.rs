//! [`DeadLetters`]: failed events, kept in a collection. Their format must stay compatible: see `docs/checkpoints.md`.

use std::{panic::AssertUnwindSafe, time::Duration};

use futures_util::{FutureExt, TryStreamExt};
use mongodb::{
    Collection, Database,
    bson::{Binary, Bson, DateTime, Document, RawDocumentBuf, doc, spec::BinarySubtype},
    change_stream::event::ChangeStreamEvent,
};
use serde::de::DeserializeOwned;
use tokio::time::Instant;

use super::{
    checkpoint::{CHECKPOINTS, own_collection},
    decode::decode,
    error::{FollowError, HandlerError, WRITE_DEADLINE, summarize, within},
    failure::Failure,
    fault::panicked,
};
use crate::support::{
    telemetry::CHANGE_STREAM,
    text::{printable, shorten},
};

pub(crate) const DEAD_LETTERS: &str = "_leasewarden_dead_letters";

/// The log shows at most this many bytes of a position. A position contains the document's key, which can be long.
const POSITION_MAX: usize = 300;
/// Events are stored in parts of this many bytes, because an event can exceed MongoDB's limit for a document.
const PART_SIZE: usize = 8_000_000;
/// A letter omits a larger `ns` or `documentKey`, which might exceed MongoDB's size or nesting limit. The stored event still has it.
const FIELD_MAX: usize = 1000;
/// A replay reads at most this many letters at once.
const PAGE_MAX: i64 = 100;
/// A replay uses a page only for this long, so that a slow handler does not get letters that somebody has deleted meanwhile.
const PAGE_LIFE: Duration = Duration::from_secs(1);

/// Failed events, in the collection `_leasewarden_dead_letters` of a database. Pass this to
/// [`Follower::dead_letters`](super::Follower::dead_letters).
#[derive(Debug, Clone)]
pub struct DeadLetters {
    collection: Collection<Document>,
}

impl DeadLetters {
    /// The dead letters in this database. It may belong to any client.
    pub fn new(database: &Database) -> Self {
        Self {
            collection: own_collection(database, DEAD_LETTERS),
        }
    }

    /// Stores the event and its error, for a failure hook of your own. Storing an event again replaces its letter.
    pub async fn store(&self, failure: &Failure) -> Result<(), FollowError> {
        let (event, stream) = (&failure.event, failure.stream.as_str());
        let parts: Vec<_> = (0_i32..).zip(event.raw.as_bytes().chunks(PART_SIZE)).collect();
        let count = parts.last().map_or(0, |(part, _)| part + 1);
        // Write part 0 last. Readers find a letter by that part, so they never see an incomplete one.
        for (part, bytes) in parts.into_iter().rev() {
            let mut letter = if part == 0 {
                header(failure, count)
            } else {
                Document::new()
            };
            let (subtype, bytes) = (BinarySubtype::Generic, bytes.to_vec());
            letter.insert("event", Binary { subtype, bytes });
            let store = self
                .collection
                .replace_one(doc! { "_id": id(stream, event.position.data(), part) }, letter);
            within(WRITE_DEADLINE, store.upsert(true)).await?;
        }
        Ok(())
    }

    /// Passes the letters of `stream` to `handler`, oldest first, and deletes each that it accepts. Returns how many are left: those that
    /// have failed again, which get the new error, and those that are not [complete](Failure::is_complete).
    ///
    /// The stream has gone on, so the handler may have seen later changes of the same document. If this call is interrupted, the last
    /// letter may come again. It takes no lock, so run it in one process at a time.
    pub async fn replay<T: DeserializeOwned + 'static>(
        &self,
        stream: &str,
        mut handler: impl AsyncFnMut(ChangeStreamEvent<T>) -> Result<(), HandlerError>,
    ) -> Result<u64, FollowError> {
        let (mut position, mut left, mut size) = (String::new(), 0, 1);
        loop {
            let (page, read) = (self.page(stream, &position, size).await?, Instant::now());
            if page.is_empty() {
                break;
            }
            size = PAGE_MAX.min(2 * size);
            for (used, letter) in (0..).zip(page) {
                if used > 0 && read.elapsed() > PAGE_LIFE {
                    // Read only as many letters as the handler gets through.
                    size = used;
                    break;
                }
                position.clone_from(&letter.position);
                let (id, parts) = (|part| id(stream, &position, part), letter.parts);
                if !letter.is_complete {
                    left += 1;
                    continue;
                }
                let bytes = self.bytes(stream, letter).await?;
                // Catch panics, so that later letters are still replayed. A panic may be the reason that this event became a letter.
                let attempt = async { handler(decode(&RawDocumentBuf::from_bytes(bytes)?)?).await };
                let result = AssertUnwindSafe(attempt).catch_unwind().await;
                if let Err(error) = result.unwrap_or_else(|panic| Err(panicked("the handler", &*panic))) {
                    let error = summarize(&*error);
                    tracing::warn!(target: CHANGE_STREAM, %stream, %error, "a dead letter of {stream} has failed again, at the position {}", shorten(&position, POSITION_MAX));
                    let update = self
                        .collection
                        .update_one(doc! { "_id": id(0) }, doc! { "$set": { "error": error } });
                    within(WRITE_DEADLINE, update).await?;
                    left += 1;
                    continue;
                }
                for part in 0..parts {
                    let delete = self.collection.delete_one(doc! { "_id": id(part) });
                    within(WRITE_DEADLINE, delete).await?;
                }
            }
        }
        if position.is_empty() && !self.has_checkpoint(stream).await {
            let (stream, database) = (printable(stream), self.collection.namespace().db);
            tracing::warn!(target: CHANGE_STREAM, %stream, "found neither dead letters nor a checkpoint of {stream} in the database {database}. If you expected letters, check both names");
        }
        Ok(left)
    }

    /// Distinguishes a stream without letters from a misspelt name. Also returns false if the user may not read checkpoints.
    async fn has_checkpoint(&self, stream: &str) -> bool {
        let database = self.collection.client().database(&self.collection.namespace().db);
        let checkpoints = own_collection(&database, CHECKPOINTS);
        let found = within(WRITE_DEADLINE, checkpoints.find_one(doc! { "_id": stream })).await;
        matches!(found, Ok(Some(_)))
    }

    /// Reads the next letters. A negative limit asks for one batch of at most 16 MB, and leaves no cursor that could expire.
    async fn page(&self, stream: &str, after: &str, size: i64) -> Result<Vec<Letter>, FollowError> {
        let letters = self.collection.clone_with_type::<Letter>();
        let fields = doc! { "position": "$_id.position", "parts": true, "complete": true, "event": true };
        let find = letters.find(letters_after(stream, after)).projection(fields);
        let find = find.sort(doc! { "_id": 1 }).limit(-size);
        within(WRITE_DEADLINE, async { find.await?.try_collect().await }).await
    }

    async fn bytes(&self, stream: &str, letter: Letter) -> Result<Vec<u8>, FollowError> {
        let mut bytes = match letter.event {
            Bson::Binary(first) => first.bytes,
            _ => Vec::new(),
        };
        for part in 1..letter.parts {
            let find = self
                .collection
                .find_one(doc! { "_id": id(stream, &letter.position, part) });
            let stored = within(WRITE_DEADLINE, find.projection(doc! { "event": true })).await?;
            // If a part is missing, the BSON has the wrong length. The parse error then becomes the letter's error.
            if let Ok(part) = stored.unwrap_or_default().get_binary_generic("event") {
                bytes.extend(part);
            }
        }
        Ok(bytes)
    }
}

/// The fields that only part 0 of a letter has.
fn header(failure: &Failure, parts: i32) -> Document {
    let mut header = doc! {
        "stream": failure.stream.as_str(),
        "time": DateTime::now(),
        "error": summarize(failure.error()),
        "attempts": i64::from(failure.attempt),
        "complete": failure.is_complete(),
        "parts": parts,
    };
    if let Some(name) = failure.event.operation() {
        header.insert("operationType", name);
    }
    for field in ["ns", "documentKey"] {
        if let Ok(raw) = failure.event.raw.get_document(field)
            && raw.as_bytes().len() <= FIELD_MAX
            && let Some(value) = failure.event.document(field)
        {
            header.insert(field, value);
        }
    }
    header
}

#[derive(serde::Deserialize)]
struct Letter {
    position: String,
    parts: i32,
    #[serde(rename = "complete")]
    is_complete: bool,
    /// Part 0 of the event.
    #[serde(default)]
    event: Bson,
}

/// A filter for part 0 of each letter of `stream` after `position`. An empty position matches all letters.
pub(crate) fn letters_after(stream: &str, position: &str) -> Document {
    // Positions are hexadecimal, so `~` sorts after all of them.
    let later = doc! { "$gt": id(stream, position, i32::MAX), "$lt": id(stream, "~", 0) };
    doc! { "_id": later, "_id.part": 0 }
}

fn id(stream: &str, position: &str, part: i32) -> Document {
    doc! { "stream": stream, "position": position, "part": part }
}
