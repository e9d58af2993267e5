//! The table of locks, during a transaction.
//!
//! All processes share the clock of their machine, so a record can simply say when the lock expires.

use std::{collections::HashMap, path::Path, time::SystemTime};

use rusqlite::{Connection, OptionalExtension, Result, Statement};

use super::process_lock::has_ended;
use crate::{
    lock::{
        Clock, FencingToken, Grant, InstanceId, LockError, LockState, Moment, StreamName, SystemClock, Ttl,
        pause_reason,
    },
    stores::{micros, millis, time},
};

/// A row is deleted when its lock is released. `AUTOINCREMENT` makes SQLite remember the highest token in `sqlite_sequence`.
const TABLE: &str = "CREATE TABLE IF NOT EXISTS locks (
    token INTEGER PRIMARY KEY AUTOINCREMENT,
    stream TEXT NOT NULL UNIQUE,
    holder TEXT NOT NULL,
    process TEXT NOT NULL, -- two processes may use the same id
    -- In microseconds since the machine started:
    written INTEGER NOT NULL,
    valid_until INTEGER NOT NULL, -- the holder may act until then
    expires INTEGER NOT NULL, -- then others may take the lock
    -- In milliseconds since 1970, for people:
    acquired_at INTEGER NOT NULL,
    expires_at INTEGER NOT NULL
) STRICT";

const READ: &str = "SELECT token, holder, process, written, valid_until, expires, acquired_at, expires_at FROM locks WHERE stream = ?1";

/// If the token is null, SQLite assigns the next one.
const WRITE: &str = "INSERT OR REPLACE INTO locks
        (token, stream, holder, process, written, valid_until, expires, acquired_at, expires_at)
    VALUES (
        coalesce(?1, max(?8, 1 + coalesce((SELECT seq FROM sqlite_sequence WHERE name = 'locks'), 0))),
        ?2, ?3, ?4, ?5, ?6, ?7, ?8, ?9
    ) RETURNING token";

/// The row of a lock.
#[derive(Clone)]
pub(super) struct Record {
    pub(super) token: i64,
    pub(super) holder: String,
    pub(super) process: String,
    pub(super) written: i64,
    pub(super) valid_until: i64,
    pub(super) expires: i64,
    pub(super) acquired_at: i64,
    pub(super) expires_at: i64,
}

impl Record {
    /// Whether `end` is still to come, and the machine has not restarted since the record was written.
    ///
    /// The clock restarts from zero with the machine. So a record from the future was written before the restart, and its holder is gone.
    pub(super) fn is_before(&self, end: i64) -> bool {
        if pause_reason(&self.holder).is_some() {
            // A pause has no process, and outlasts a restart.
            return time(self.expires_at) > Some(SystemTime::now());
        }
        (self.written..end).contains(&micros(SystemClock.now()))
    }

    pub(super) fn held(self) -> LockError {
        LockError::Held {
            holder: self.holder,
            acquired_at: time(self.acquired_at),
            expires_at: time(self.expires_at),
        }
    }
}

/// A call that acquires or renews a lock.
pub(super) struct Request {
    pub(super) stream: StreamName,
    pub(super) instance: InstanceId,
    ttl: Ttl,
    sent: Moment,
}

impl Request {
    pub(super) fn new(stream: &StreamName, instance: &InstanceId, ttl: Ttl) -> Self {
        Self {
            stream: stream.clone(),
            instance: instance.clone(),
            ttl,
            sent: SystemClock.now(),
        }
    }
}

pub(crate) struct Table<'a> {
    pub(crate) file: &'a Path,
    pub(crate) connection: &'a Connection,
    read: Statement<'a>,
    /// Whether a process has ended. One process may hold thousands of locks.
    ended: HashMap<String, bool>,
}

impl<'a> Table<'a> {
    /// Begins a transaction. It is rolled back if the connection is closed before [`commit`](Self::commit).
    pub(super) fn begin(file: &'a Path, connection: &'a Connection) -> Result<Self> {
        connection.execute_batch("BEGIN IMMEDIATE")?;
        connection.execute_batch(TABLE)?;
        Ok(Self {
            file,
            connection,
            read: connection.prepare(READ)?,
            ended: HashMap::new(),
        })
    }

    pub(super) fn commit(self) -> Result<()> {
        self.connection.execute_batch("COMMIT")
    }

    pub(super) fn read(&mut self, stream: &StreamName) -> Result<Option<Record>> {
        let read = |row: &rusqlite::Row<'_>| {
            Ok(Record {
                token: row.get(0)?,
                holder: row.get(1)?,
                process: row.get(2)?,
                written: row.get(3)?,
                valid_until: row.get(4)?,
                expires: row.get(5)?,
                acquired_at: row.get(6)?,
                expires_at: row.get(7)?,
            })
        };
        self.read.query_row([stream.as_str()], read).optional()
    }

    pub(crate) fn state(&mut self, stream: &StreamName) -> Result<Option<LockState>> {
        Ok(self.read(stream)?.map(|record| LockState {
            expired: !self.is_held(&record),
            acquired_at: time(record.acquired_at),
            expires_at: time(record.expires_at),
            token: FencingToken::new(record.token),
            holder: record.holder,
        }))
    }

    /// Whether others must wait: the lock has not expired, and its holder is not known to have ended.
    pub(super) fn is_held(&mut self, record: &Record) -> bool {
        let ended = self.ended.entry(record.process.clone());
        record.is_before(record.expires) && !*ended.or_insert_with(|| has_ended(self.file, &record.process))
    }

    /// Whether a lock of this process has not expired yet.
    pub(super) fn has_lock_of(&self, process: &str) -> Result<bool> {
        let mut locks = self
            .connection
            .prepare("SELECT 1 FROM locks WHERE process = ?1 AND ?2 BETWEEN written AND expires")?;
        locks.exists((process, micros(SystemClock.now())))
    }

    /// Acquires the lock, or extends it if there is an earlier record.
    pub(super) fn grant(&self, request: &Request, process: &str, earlier: Option<&Record>) -> Result<Grant> {
        let grant = Grant::new(request.sent, request.ttl, None);
        let (now, ttl) = (SystemClock.now(), request.ttl.as_duration());
        let wall = SystemTime::UNIX_EPOCH.elapsed().unwrap_or_default();
        let token = self.connection.query_row(
            WRITE,
            (
                earlier.map(|record| record.token),
                request.stream.as_str(),
                request.instance.as_str(),
                process,
                // So that older versions keep a pause after a restart too.
                pause_reason(request.instance.as_str()).map_or(micros(now), |_| 0),
                micros(grant.valid_until),
                micros(now + ttl),
                earlier.map_or_else(|| millis(wall), |record| record.acquired_at),
                millis(wall + ttl),
            ),
            |row| row.get(0),
        )?;
        Ok(Grant {
            token: FencingToken::new(token),
            ..grant
        })
    }

    /// Writes a lost record again, unless another stream has its token. Returns whether it did.
    ///
    /// The holder can release the lock, but cannot renew it, because somebody else may have led in the meantime.
    pub(super) fn restore(&self, stream: &StreamName, record: &Record) -> Result<bool> {
        let restore = "INSERT OR REPLACE INTO locks
                (token, stream, holder, process, written, valid_until, expires, acquired_at, expires_at)
            SELECT ?1, ?2, ?3, ?4, ?5, ?5, ?6, ?7, ?8 WHERE NOT EXISTS (SELECT 1 FROM locks WHERE token = ?1 AND stream != ?2)";
        let values = (
            record.token,
            stream.as_str(),
            &record.holder,
            &record.process,
            record.written,
            record.expires,
            record.acquired_at,
            record.expires_at,
        );
        Ok(self.connection.execute(restore, values)? > 0)
    }

    /// Deletes the locks that expired a day ago. Nobody releases a lock after a crash or a minimum hold.
    pub(super) fn delete_expired(&self) -> Result<()> {
        // The wall clock may jump, so it only decides among the locks that have expired.
        let delete = "DELETE FROM locks WHERE ?1 NOT BETWEEN written AND expires AND expires_at < unixepoch('now', '-1 day') * 1000";
        self.connection
            .execute(delete, [micros(SystemClock.now())])
            .map(drop)
    }

    pub(crate) fn release(&self, stream: &StreamName, holder: &str) -> Result<()> {
        let delete = "DELETE FROM locks WHERE stream = ?1 AND holder = ?2";
        self.connection
            .execute(delete, (stream.as_str(), holder))
            .map(drop)
    }
}
