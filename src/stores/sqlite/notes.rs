//! Stores the notes of replicas. They have a file of their own, so that reading them never blocks a lock request.

use std::{
    path::Path,
    time::{Duration, SystemTime},
};

use async_trait::async_trait;
use rusqlite::Connection;

use super::{
    file::{connect, create_like, explain, with_suffix},
    queue::POLL_INTERVAL,
    service::SqliteLockService,
};
use crate::{
    lock::{Backend, FencingToken, LockError, LockState, NOTE_LIFE, StoredNote, StreamName, WorkRecord},
    stores::{StoredLock, millis},
    support::runtime::runtime,
};

/// `written` is in milliseconds since 1970, because the monotonic clock restarts with the machine.
const TABLE: &str = "CREATE TABLE IF NOT EXISTS notes (
    slot INTEGER PRIMARY KEY CHECK (slot BETWEEN 0 AND 4294967295), writer TEXT NOT NULL, written INTEGER NOT NULL, note TEXT NOT NULL
) STRICT";

const READ: &str = "SELECT slot, abs(?1 - written) AS age, note FROM notes WHERE age <= ?2";

const WRITE: &str = "INSERT INTO notes VALUES (?1, ?2, ?3, ?4)
    ON CONFLICT DO UPDATE SET writer = ?2, written = ?3, note = ?4 WHERE writer = ?2 OR abs(?3 - written) >= ?5";

fn open(file: &Path) -> rusqlite::Result<Connection> {
    let connection = connect(file)?;
    // A power failure may lose the latest notes, which are worthless by then, but it must not corrupt the file.
    connection.pragma_update(None, "synchronous", "NORMAL")?;
    connection.execute_batch(TABLE)?;
    Ok(connection)
}

fn now() -> i64 {
    millis(SystemTime::UNIX_EPOCH.elapsed().unwrap_or_default())
}

impl SqliteLockService {
    async fn with_notes<T: Send + 'static>(
        &self,
        work: impl FnOnce(&Path) -> rusqlite::Result<T> + Send + 'static,
    ) -> Result<T, LockError> {
        let locks = self.file.clone();
        let done = runtime().spawn_blocking(move || {
            // Follow symbolic links, so that all processes that share the locks also share the notes.
            let file = with_suffix(locks.canonicalize().as_deref().unwrap_or(&locks), "-notes");
            work(&file).map_err(|error| explain(&file, &error))
        });
        done.await
            .map_err(|error| LockError::Unknown(error.to_string()))?
    }
}

#[async_trait]
impl Backend for SqliteLockService {
    fn release_delay(&self) -> Option<Duration> {
        Some(POLL_INTERVAL)
    }

    async fn awaited_token(&self, stream: &StreamName) -> Result<Option<FencingToken>, LockError> {
        let stream = stream.clone();
        self.queue
            .call(move |_, table| table.awaited_token(&stream))
            .await
    }

    async fn read_notes(&self, max_age: Duration) -> Result<Vec<StoredNote>, LockError> {
        let note = |row: &rusqlite::Row<'_>| {
            Ok(StoredNote {
                slot: row.get(0)?,
                age: Duration::from_millis(row.get::<_, i64>(1)?.unsigned_abs()),
                text: row.get::<_, String>(2)?.into(),
            })
        };
        self.with_notes(move |file| {
            if !file.exists() {
                return Ok(Vec::new());
            }
            open(file)?
                .prepare(READ)?
                .query_map((now(), millis(max_age)), note)?
                .collect()
        })
        .await
    }

    async fn write_note(&self, slot: u32, writer: &str, text: &str) -> Result<bool, LockError> {
        let (writer, text) = (writer.to_owned(), text.to_owned());
        let locks = self.file.clone();
        self.with_notes(move |file| {
            let _ = create_like(file, &locks);
            Ok(open(file)?.execute(WRITE, (slot, writer, now(), text, millis(NOTE_LIFE)))? > 0)
        })
        .await
    }

    async fn has_stream(&self, stream: &StreamName) -> Result<bool, LockError> {
        let stream = stream.clone();
        self.queue.call(move |_, table| table.has_stream(&stream)).await
    }

    async fn record_with_work(
        &self,
        stream: &StreamName,
    ) -> Result<Option<(LockState, WorkRecord)>, LockError> {
        Ok(self.stored(stream).await?.and_then(StoredLock::record_with_work))
    }
}
