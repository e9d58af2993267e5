//! Decides whether this process may acquire or renew a lock.

use std::time::{Duration, Instant};

use super::{
    holders::Holders,
    process_file::{ProcessFile, remove_ended},
    table::{Record, Table},
};
use crate::{
    lock::{FencingToken, Grant, LockError, LockRequest, Moment, NotHeld, StreamName},
    support::{log::log, telemetry::LOCK},
};

/// How often an acquisition also deletes old locks. That reads the whole table.
const CLEAN_UP_INTERVAL: Duration = Duration::from_secs(3600);

/// The outer error is a fault of the file. The inner one is a refusal.
type Decision = rusqlite::Result<Result<Grant, LockError>>;

/// The state that a lock service keeps between transactions.
pub(crate) struct Contender {
    /// A random id of this process.
    id: String,
    /// The id of this lock is written instead of `id` into the records that may be taken over after a crash.
    process_file: Option<ProcessFile>,
    pub(super) holders: Holders,
    next_clean_up: Instant,
}

impl Contender {
    pub(super) fn new() -> Self {
        Self {
            id: uuid::Uuid::new_v4().simple().to_string(),
            process_file: None,
            holders: Holders::default(),
            next_clean_up: Instant::now(),
        }
    }

    pub(super) fn acquire(
        &mut self,
        table: &mut Table<'_>,
        request: &LockRequest<'_>,
        sent: Moment,
    ) -> Decision {
        let earlier = match self.holders.current(table, request.stream)? {
            Some(record) if request.replaces.map(FencingToken::get) == Some(record.token) => None,
            Some(record) if record.holder != request.instance.as_str() => return Ok(Err(record.held())),
            // An expired grant is not extended, not even for the same holder: it gets a new token.
            Some(_) => table
                .read(request.stream)?
                .filter(|record| self.wrote(record) && record.is_before(record.valid_until)),
            None => None,
        };
        if Instant::now() >= self.next_clean_up {
            self.next_clean_up = Instant::now() + CLEAN_UP_INTERVAL;
            table.delete_expired()?;
        }
        if request.crash_takeover && self.process_file.is_none() {
            self.lock_process(table);
        }
        let process = match &self.process_file {
            Some(lock) if request.crash_takeover => &lock.id,
            _ => &self.id,
        };
        table.grant(request, sent, process, earlier.as_ref()).map(Ok)
    }

    pub(super) fn renew(&self, table: &mut Table<'_>, request: &LockRequest<'_>, sent: Moment) -> Decision {
        Ok(match table.read(request.stream)? {
            None => Err(LockError::NotHeld(NotHeld::Released)),
            Some(record) if record.holder != request.instance.as_str() => Err(record.held()),
            // Another process acquired the lock under the same instance id.
            Some(record) if !self.wrote(&record) && record.is_before(record.expires) => {
                Ok(table.grant(request, sent, &self.id, None)?)
            }
            Some(record) if record.is_before(record.valid_until) => {
                Ok(table.grant(request, sent, &record.process, Some(&record))?)
            }
            // The file had lost this record, and a standby has restored it.
            Some(record) if record.valid_until == record.written => Err(LockError::NotHeld(NotHeld::Deleted)),
            Some(_) => Err(LockError::NotHeld(NotHeld::Expired)),
        })
    }

    /// Whether a standby must go on waiting. If another process has taken the lock again since the last poll, this tells it that we wait.
    pub(super) fn poll(&mut self, table: &mut Table<'_>, stream: &StreamName) -> rusqlite::Result<bool> {
        let Some(held) = self.holders.current(table, stream)? else {
            return Ok(false);
        };
        let last = self.holders.last_seen(stream);
        if last.is_some_and(|last| last.process == held.process && last.token != held.token)
            && !self.wrote(&held)
        {
            table.set_awaited_token(stream, held.token)?;
        }
        Ok(true)
    }

    fn wrote(&self, record: &Record) -> bool {
        record.process == self.id
            || self
                .process_file
                .as_ref()
                .is_some_and(|lock| record.process == lock.id)
    }

    /// Creates our [`ProcessFile`]. Call this in a transaction, so that no other process removes the new file before it is locked.
    fn lock_process(&mut self, table: &Table<'_>) {
        remove_ended(table.file, |process| table.has_lock_of(process).unwrap_or(true));
        match ProcessFile::create(table.file) {
            Ok(lock) => self.process_file = Some(lock),
            Err(error) => {
                log!(warn, target: LOCK, %error, "cannot lock a new file beside the lock file, so a takeover after a crash waits for the TTL");
            }
        }
    }
}
