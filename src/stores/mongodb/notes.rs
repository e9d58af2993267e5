//! Stores the notes of replicas. They are in the collection of the tokens, so the rights for locks cover them. The `_id` of a note is a
//! number, and that of a token is a string.

use std::time::Duration;

use async_trait::async_trait;
use futures_util::TryStreamExt;
use mongodb::bson::{Document, doc};

use super::{connection::update, service::MongoLockService};
use crate::{
    lock::{
        Backend, FencingToken, LockError, LockService, LockState, NOTE_LIFE, StoredNote, StreamName,
        WorkRecord,
    },
    stores::{StoredLock, for_probe, millis},
};

/// The age of a note in milliseconds. It is an absolute value, because after a failover the clock may be behind the last primary's.
fn age() -> Document {
    let written = doc! { "$convert": { "input": "$time", "to": "long", "onError": 0, "onNull": 0 } };
    doc! { "$abs": { "$subtract": [{ "$toLong": "$$NOW" }, written] } }
}

impl MongoLockService {
    /// Reads the notes that are no older than `max_age`, and passes them through the stages `then`.
    async fn recent_notes(&self, max_age: Duration, then: Vec<Document>) -> Result<Vec<Document>, LockError> {
        let recent = [
            doc! { "$match": { "_id": { "$gte": 0 } } },
            doc! { "$set": { "age": age() } },
            doc! { "$match": { "age": { "$lte": millis(max_age) } } },
        ];
        let stages = recent.into_iter().chain(then);
        self.connection
            .call(|store| async { store.tokens.aggregate(stages).await?.try_collect().await })
            .await
    }

    async fn token_document(&self, stream: &StreamName) -> Result<Option<Document>, LockError> {
        self.connection
            .call(|store| store.tokens.find_one(doc! { "_id": stream.as_str() }))
            .await
    }
}

#[async_trait]
impl Backend for MongoLockService {
    fn release_delay(&self) -> Option<Duration> {
        Some(self.connection.release_delay())
    }

    async fn awaited_token(&self, stream: &StreamName) -> Result<Option<FencingToken>, LockError> {
        let token = self.token_document(stream).await?;
        Ok(token.and_then(|token| FencingToken::new(token.get_i64("awaited").ok()?)))
    }

    async fn read_notes(&self, max_age: Duration) -> Result<Vec<StoredNote>, LockError> {
        let notes = self.recent_notes(max_age, Vec::new()).await?;
        let note = |note: &Document| {
            Some(StoredNote {
                slot: note.get_i64("_id").ok()?.try_into().ok()?,
                age: Duration::from_millis(note.get_i64("age").ok()?.unsigned_abs()),
                text: note.get_str("note").unwrap_or_default().into(),
            })
        };
        Ok(notes.iter().filter_map(note).collect())
    }

    async fn read_note_ends(&self, marker: &str) -> Result<Option<Vec<String>>, LockError> {
        let cut = vec![
            // A damaged note must not make the request fail.
            doc! { "$set": { "note": { "$convert": { "input": "$note", "to": "string", "onError": "" } } } },
            doc! { "$set": { "start": { "$indexOfBytes": ["$note", marker] } } },
            doc! { "$match": { "start": { "$gte": 0 } } },
            doc! { "$project": { "end": { "$substrBytes": ["$note", "$start", -1] } } },
        ];
        let ends = self.recent_notes(NOTE_LIFE, cut).await?;
        let end = |note: &Document| Some(note.get_str("end").ok()?.to_owned());
        Ok(Some(ends.iter().filter_map(end).collect()))
    }

    async fn write_note(&self, slot: u32, writer: &str, text: &str) -> Result<bool, LockError> {
        let is_mine = doc! { "$eq": ["$writer", { "$literal": writer }] };
        let may_write = doc! { "$or": [is_mine, { "$gte": [age(), millis(NOTE_LIFE)] }] };
        let note = doc! { "_id": "$_id", "writer": { "$literal": writer }, "time": "$$NOW", "note": { "$literal": text } };
        let change = doc! { "$replaceWith": { "$cond": [may_write, note, "$$ROOT"] } };
        let written = self.connection.call(|store| async {
            update(&store.tokens, doc! { "_id": i64::from(slot) }, change, true).await
        });
        Ok(written
            .await?
            .is_some_and(|note| note.get_str("writer").ok() == Some(writer)))
    }

    async fn watch_holder(&self, stream: &StreamName, tell: &(dyn for<'a> Fn(Option<&'a str>) + Sync)) {
        let mut holder = self.connection.follow_holder(stream);
        // Read the holder now, because the next poll for all standbys may be a second away.
        let first = self.lock_state(stream).await.ok().flatten();
        tell(first.as_ref().map(|lock| lock.holder.as_str()));
        while holder.changed().await.is_ok() {
            tell(holder.borrow_and_update().as_deref());
        }
    }

    async fn has_stream(&self, stream: &StreamName) -> Result<bool, LockError> {
        Ok(self.token_document(stream).await?.is_some() || self.unreleased(stream).await?.is_some())
    }

    fn can_check_permissions(&self) -> bool {
        true
    }

    /// Tries an update that matches no lock, because no name is empty.
    async fn check_permissions(&self, _: Option<&StreamName>) -> Result<(), LockError> {
        let (none, change) = (doc! { "_id": "" }, doc! { "$unset": "test" });
        let write = self
            .connection
            .call(|store| update(&store.locks, none, change, false));
        write.await.map(drop).map_err(for_probe)
    }

    async fn record_with_work(
        &self,
        stream: &StreamName,
    ) -> Result<Option<(LockState, WorkRecord)>, LockError> {
        Ok(self
            .unreleased(stream)
            .await?
            .and_then(StoredLock::record_with_work))
    }
}
