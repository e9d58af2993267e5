//! Stores the notes of replicas. They use the second key of a stream with an empty name, so the ACL for locks covers them.

use std::time::Duration;

use async_trait::async_trait;

use super::{
    connection::Script,
    error::{FORBIDDEN_KEY, READ_ONLY},
    service::RedisLockService,
};
use crate::{
    lock::{Backend, LockError, LockState, NOTE_LIFE, NOTE_MEMORY, StoredNote, StreamName, WorkRecord},
    stores::{StoredLock, for_probe, millis},
};

static SCRIPT: Script = Script::new(include_str!("notes.lua"));

#[async_trait]
impl Backend for RedisLockService {
    async fn read_notes(&self, max_age: Duration) -> Result<Vec<StoredNote>, LockError> {
        let notes: Vec<(u32, u64, Vec<u8>)> = self
            .eval(&SCRIPT, &self.prefix, ("read", millis(max_age)))
            .await?;
        let note = |(slot, age, text): (_, _, Vec<u8>)| StoredNote {
            slot,
            age: Duration::from_millis(age),
            text: String::from_utf8_lossy(&text).into(),
        };
        Ok(notes.into_iter().map(note).collect())
    }

    async fn read_note_ends(&self, marker: &str) -> Result<Option<Vec<String>>, LockError> {
        let arguments = ("read", millis(NOTE_LIFE), marker);
        let ends: Vec<Vec<u8>> = self.eval(&SCRIPT, &self.prefix, arguments).await?;
        Ok(Some(
            ends.iter()
                .map(|end| String::from_utf8_lossy(end).into())
                .collect(),
        ))
    }

    /// The limit is low because each call passes all notes through Lua, on the one Redis thread that also serves the locks.
    fn replicas_max(&self) -> u32 {
        200
    }

    async fn write_note(&self, slot: u32, writer: &str, text: &str) -> Result<bool, LockError> {
        let arguments = (
            "write",
            millis(NOTE_LIFE),
            slot,
            writer,
            text,
            millis(NOTE_MEMORY),
        );
        self.eval(&SCRIPT, &self.prefix, arguments).await
    }

    /// Redis keeps the last token after a release.
    async fn has_stream(&self, stream: &StreamName) -> Result<bool, LockError> {
        let (_, is_held, _, _, _, token, ..) = self.read(stream).await?;
        Ok(is_held || token > 0)
    }

    fn can_check_permissions(&self) -> bool {
        true
    }

    async fn check_permissions(&self, stream: Option<&StreamName>) -> Result<(), LockError> {
        let key = stream.map_or_else(|| self.prefix.clone(), |stream| self.key(stream));
        match self.try_write(&key).await {
            // The user may be limited to the keys of its own streams, which `serve` does not know yet.
            Err(LockError::ActionRequired(text)) if stream.is_none() && text.contains(FORBIDDEN_KEY) => {
                Ok(())
            }
            // Later, a replica is an outage. At the start, it is more often the wrong address of a hosted server.
            Err(LockError::Unknown(text)) if text.contains(READ_ONLY) => Err(LockError::ActionRequired(text)),
            written => written,
        }
        .map_err(for_probe)
    }

    async fn record_with_work(
        &self,
        stream: &StreamName,
    ) -> Result<Option<(LockState, WorkRecord)>, LockError> {
        Ok(self.stored(stream).await?.and_then(StoredLock::record_with_work))
    }
}
