//! The table of locks, during a transaction.
//!
//! All processes share the clock of their machine, so a record can simply say when the lock expires.

use std::{collections::HashMap, path::Path, time::SystemTime};

use rusqlite::{Connection, OptionalExtension, Result, Statement, ToSql};

use super::process_file::has_ended;
use crate::{
    lock::{
        Clock, FencingToken, Grant, Holder, LockError, LockRequest, LockState, Moment, StreamName,
        SystemClock, WorkRecord, WorkReport,
    },
    stores::{
        StoredLock, held, micros, millis, time,
        work::{from_json, to_json},
    },
};

/// A release deletes the row, unless the work has failed. `AUTOINCREMENT` makes SQLite remember the highest token in `sqlite_sequence`.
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

/// Adds the column for the [`WorkRecord`] as JSON.
const ADD_WORK: &str = "ALTER TABLE locks ADD COLUMN work TEXT";

const READ: &str = "SELECT token, holder, process, written, valid_until, expires, acquired_at, expires_at, work FROM locks WHERE stream = ?1";

/// The query for a file in the format of commit 4f28e4cf, which lacks the column `work`. The reader may lack the permission to add it.
const READ_WITHOUT_WORK: &str = "SELECT token, holder, process, written, valid_until, expires, acquired_at, expires_at, NULL FROM locks WHERE stream = ?1";

/// Keeps the row of a released lock, to preserve its failures. The row has no process, and has expired.
const KEEP_RELEASED: &str = "UPDATE locks SET process = '', written = ?2, valid_until = ?2, expires = ?2, expires_at = ?3, work = ?4 WHERE stream = ?1";

/// If the token is null, SQLite assigns the next one.
const WRITE: &str = "INSERT OR REPLACE INTO locks
        (token, stream, holder, process, written, valid_until, expires, acquired_at, expires_at, work)
    VALUES (
        coalesce(?1, max(?8, 1 + coalesce((SELECT seq FROM sqlite_sequence WHERE name = 'locks'), 0))),
        ?2, ?3, ?4, ?5, ?6, ?7, ?8, ?9, ?10
    ) RETURNING token";

/// Lists the streams whose row in `locks` was deleted, and the day of the last deletion. So a job can be paused between its runs.
const PAST_STREAMS: &str = "CREATE TABLE IF NOT EXISTS past_streams (stream TEXT PRIMARY KEY, day INTEGER NOT NULL) STRICT, WITHOUT ROWID";

/// Forgets a stream after 40 days, which is long enough for a monthly job.
const FORGET_STREAMS: &str = "DELETE FROM past_streams WHERE day < unixepoch() / 86400 - 40";

/// Has the [`awaited_token`](crate::lock::Backend::awaited_token) of each stream.
const AWAITED: &str = "CREATE TABLE IF NOT EXISTS awaited (stream TEXT PRIMARY KEY, token INTEGER NOT NULL) STRICT, WITHOUT ROWID";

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
    work: Option<String>,
}

impl Record {
    fn is_released(&self) -> bool {
        self.process.is_empty()
    }

    fn work(&self) -> Option<WorkRecord> {
        from_json(self.work.as_deref()?)
    }

    /// Whether `end` is still to come, and the machine has not restarted since the record was written.
    ///
    /// The clock restarts from zero with the machine. So a record from the future was written before the restart, and its holder is gone.
    pub(super) fn is_before(&self, end: i64) -> bool {
        if Holder::of(&self.holder).is_pause() {
            // A pause has no process, and outlasts a restart.
            return time(self.expires_at) > Some(SystemTime::now());
        }
        (self.written..end).contains(&micros(SystemClock.now()))
    }

    pub(super) fn held(self) -> LockError {
        held(self.state(false))
    }

    fn state(self, expired: bool) -> LockState {
        LockState {
            holder: self.holder,
            acquired_at: time(self.acquired_at),
            expires_at: time(self.expires_at),
            token: FencingToken::new(self.token),
            expired,
        }
    }
}

pub(crate) struct Table<'a> {
    pub(crate) file: &'a Path,
    pub(crate) connection: &'a Connection,
    read: Statement<'a>,
    has_work_column: bool,
    /// Caches whether each process has ended, because one process may hold thousands of locks.
    ended: HashMap<String, bool>,
}

impl<'a> Table<'a> {
    /// Begins a transaction. It is rolled back if the connection is closed before [`commit`](Self::commit).
    pub(super) fn begin(file: &'a Path, connection: &'a Connection) -> Result<Self> {
        connection.execute_batch("BEGIN IMMEDIATE")?;
        connection.execute_batch(TABLE)?;
        let read = connection.prepare(READ);
        Ok(Self {
            file,
            connection,
            has_work_column: read.is_ok(),
            read: read.or_else(|_| connection.prepare(READ_WITHOUT_WORK))?,
            ended: HashMap::new(),
        })
    }

    pub(super) fn commit(self) -> Result<()> {
        self.connection.execute_batch("COMMIT")
    }

    /// The record of a lock that is held, or has expired.
    pub(super) fn read(&mut self, stream: &StreamName) -> Result<Option<Record>> {
        Ok(self.row(stream)?.filter(|record| !record.is_released()))
    }

    fn row(&mut self, stream: &StreamName) -> Result<Option<Record>> {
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
                work: row.get(8).unwrap_or_default(),
            })
        };
        self.read.query_row([stream.as_str()], read).optional()
    }

    pub(crate) fn stored(&mut self, stream: &StreamName) -> Result<Option<StoredLock>> {
        Ok(self.row(stream)?.map(|record| {
            let expired = record.is_released() || !self.is_held(&record);
            StoredLock {
                is_released: record.is_released(),
                work: record.work(),
                state: record.state(expired),
            }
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

    /// Adds the column `work`. A new table lacks it, and so does one in the format of commit 4f28e4cf.
    fn add_work_column(&mut self) -> Result<()> {
        if !self.has_work_column {
            self.connection.execute_batch(ADD_WORK)?;
            (self.read, self.has_work_column) = (self.connection.prepare(READ)?, true);
        }
        Ok(())
    }

    /// Acquires the lock, or extends it if there is an earlier record.
    pub(super) fn grant(
        &mut self,
        request: &LockRequest<'_>,
        sent: Moment,
        process: &str,
        earlier: Option<&Record>,
    ) -> Result<Grant> {
        self.add_work_column()?;
        let report = request.report.as_ref();
        let work = if let Some(own) = earlier {
            WorkRecord::next(own.work().as_ref(), report)
        } else {
            let last = self.row(request.stream)?;
            let expired = last.as_ref().filter(|last| !last.is_released());
            WorkRecord::begin(
                last.as_ref().and_then(Record::work).as_ref(),
                expired.map(|last| last.holder.as_str()),
                request.instance.as_str(),
                report,
            )
        };
        let grant = Grant::new(sent, request.ttl, None);
        let (now, ttl) = (SystemClock.now(), request.ttl.as_duration());
        let wall = SystemTime::UNIX_EPOCH.elapsed().unwrap_or_default();
        let token = self.connection.query_row(
            WRITE,
            (
                earlier.map(|record| record.token),
                request.stream.as_str(),
                request.instance.as_str(),
                process,
                micros(now),
                micros(grant.valid_until),
                micros(now + ttl),
                earlier.map_or_else(|| millis(wall), |record| record.acquired_at),
                millis(wall + ttl),
                work.as_ref().and_then(to_json),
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

    /// Deletes the locks that expired a day ago. They remain after a crash, a minimum hold or a failure.
    pub(super) fn delete_expired(&self) -> Result<()> {
        // The wall clock may jump, so it only decides among the locks that have expired.
        let mut expired =
            "?1 NOT BETWEEN written AND expires AND expires_at < unixepoch('now', '-1 day') * 1000"
                .to_owned();
        if self.has_work_column {
            // The hold of a job must stay on record, even if its holder has crashed.
            expired += " AND ifnull(CASE WHEN json_valid(work) THEN work ->> 'hold_until' END, 0) < unixepoch() * 1000";
        }
        self.delete(&expired, micros(SystemClock.now()))?;
        self.connection.execute_batch(FORGET_STREAMS)
    }

    /// Deletes the rows that match `condition` with `value` as `?1`. Records each stream in `past_streams`, at most once a day.
    fn delete(&self, condition: &str, value: impl ToSql) -> Result<()> {
        let remember = format!(
            "INSERT INTO past_streams SELECT stream, unixepoch() / 86400 FROM locks WHERE {condition}
                ON CONFLICT DO UPDATE SET day = excluded.day WHERE day != excluded.day"
        );
        self.connection.execute_batch(PAST_STREAMS)?;
        self.connection.execute(&remember, [&value])?;
        let delete = format!("DELETE FROM locks WHERE {condition}");
        self.connection.execute(&delete, [&value]).map(drop)
    }

    pub(super) fn has_stream(&mut self, stream: &StreamName) -> Result<bool> {
        if self.row(stream)?.is_some() {
            return Ok(true);
        }
        self.connection.execute_batch(PAST_STREAMS)?;
        let mut past = self
            .connection
            .prepare("SELECT 1 FROM past_streams WHERE stream = ?1")?;
        past.exists([stream.as_str()])
    }

    pub(super) fn set_awaited_token(&self, stream: &StreamName, token: i64) -> Result<()> {
        self.connection.execute_batch(AWAITED)?;
        // Tokens are times in milliseconds, so this forgets those that are a day old.
        self.connection
            .execute("DELETE FROM awaited WHERE token < ?1 - 86400000", [token])?;
        let write = "INSERT OR REPLACE INTO awaited VALUES (?1, ?2)";
        self.connection.execute(write, (stream.as_str(), token)).map(drop)
    }

    pub(super) fn awaited_token(&self, stream: &StreamName) -> Result<Option<FencingToken>> {
        self.connection.execute_batch(AWAITED)?;
        let read = "SELECT token FROM awaited WHERE stream = ?1";
        let token = self
            .connection
            .query_row(read, [stream.as_str()], |row| row.get(0));
        Ok(token.optional()?.and_then(FencingToken::new))
    }

    pub(crate) fn release(
        &mut self,
        stream: &StreamName,
        holder: &str,
        report: Option<&WorkReport>,
    ) -> Result<()> {
        let Some(record) = self.read(stream)?.filter(|record| record.holder == holder) else {
            return Ok(());
        };
        let work = WorkRecord::next(record.work().as_ref(), report);
        if let Some(work) = work.filter(|work| work.failures > 0) {
            self.add_work_column()?;
            let wall = millis(SystemTime::UNIX_EPOCH.elapsed().unwrap_or_default());
            let values = (stream.as_str(), micros(SystemClock.now()), wall, to_json(&work));
            return self.connection.execute(KEEP_RELEASED, values).map(drop);
        }
        self.delete("stream = ?1", stream.as_str())
    }
}
