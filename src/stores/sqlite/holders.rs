//! Remembers the holders that the standbys of this process wait for.
//!
//! A row is missing after a release, but also after the file was deleted, emptied or replaced by a backup. In those cases, the holder keeps
//! working until its next renewal. So a standby writes the row again, and everybody waits until the lock is released or expires.

use std::collections::HashMap;

use rusqlite::Result;

use super::table::{Record, Table};
use crate::lock::StreamName;

/// Identifies a version of the lock file, to detect that the file was replaced.
#[derive(Clone, Copy)]
struct FileVersion {
    /// Random, because a new file often gets the inode of the deleted one.
    id: i64,
    /// A backup has the same id, but lacks later tokens.
    highest_token: i64,
}

impl FileVersion {
    fn read(table: &Table<'_>) -> Result<Self> {
        let create = "CREATE TABLE IF NOT EXISTS locks_file AS SELECT random() AS id";
        let read = "SELECT coalesce((SELECT id FROM locks_file), 0), coalesce((SELECT seq FROM sqlite_sequence WHERE name = 'locks'), 0)";
        table.connection.execute_batch(create)?;
        let (id, highest_token) = table.connection.query_row(read, [], |row| row.try_into())?;
        Ok(Self { id, highest_token })
    }
}

/// A record, and the id of the file that had it.
type Seen = (Record, i64);

#[derive(Default)]
pub(super) struct Holders {
    seen: HashMap<StreamName, Seen>,
    /// Changes to `seen` that count only if the transaction is committed.
    uncommitted: Vec<(StreamName, Option<Seen>)>,
    /// Read once in each transaction that needs it.
    file: Option<FileVersion>,
}

impl Holders {
    /// Returns the record of the lock if it is held, even if the file has lost it.
    pub(super) fn current(&mut self, table: &mut Table<'_>, stream: &StreamName) -> Result<Option<Record>> {
        let file = match self.file {
            Some(file) => file,
            None => *self.file.insert(FileVersion::read(table)?),
        };
        let stored = table.read(stream)?;
        let lost = self.seen.get(stream).filter(|(seen, file_id)| match &stored {
            Some(stored) if stored.token == seen.token => stored.written < seen.written,
            _ => file.id != *file_id || file.highest_token < seen.token,
        });
        let mut held = stored.filter(|stored| table.is_held(stored));
        if let Some((lost, _)) = lost.filter(|(lost, _)| table.is_held(lost)) {
            // If another instance has already taken the lock, wait for both it and the holder of the lost record.
            if held.is_some() || !table.restore(stream, lost)? {
                return Ok(held.or_else(|| Some(lost.clone())));
            }
            held = table.read(stream)?;
        }
        let known = self
            .seen
            .get(stream)
            .map(|(seen, file_id)| (seen.written, *file_id));
        if known != held.as_ref().map(|held| (held.written, file.id)) {
            self.uncommitted
                .push((stream.clone(), held.clone().map(|held| (held, file.id))));
        }
        Ok(held)
    }

    /// The record that [`current`](Self::current) returned in an earlier transaction.
    pub(super) fn last_seen(&self, stream: &StreamName) -> Option<&Record> {
        self.seen.get(stream).map(|(record, _)| record)
    }

    pub(super) fn end_transaction(&mut self, is_committed: bool) {
        self.file = None;
        let changes = std::mem::take(&mut self.uncommitted);
        if !is_committed || changes.is_empty() {
            return;
        }
        for (stream, seen) in changes {
            match seen {
                Some(seen) => self.seen.insert(stream, seen),
                None => self.seen.remove(&stream),
            };
        }
        self.seen.retain(|_, (seen, _)| seen.is_before(seen.expires));
    }
}
