//! Lists, frees and checks the locks in a file, for the command line.

use std::{
    collections::{BTreeMap, BTreeSet},
    fs,
    path::{Path, PathBuf},
    sync::{Arc, OnceLock},
    time::{Duration, SystemTime},
};

use rusqlite::{Connection, OpenFlags, Result};

use super::{
    Admin,
    Finding::{self, Fine, Fix, Hint},
};
use crate::{
    LockError, LockService, LockState, StreamName,
    stores::{
        SqliteLockService, StoredLock,
        sqlite::{
            file::{folder, is_writable, locate},
            table::Table,
        },
    },
};

/// How many locks are read in one transaction.
const PAGE: usize = 500;

const LOCKED_STREAMS: &str = "SELECT stream FROM locks";

/// A lock file that may not exist yet. Reading does not create it, so a misspelt path leaves nothing behind.
pub(crate) struct LockFile {
    path: PathBuf,
    /// If the user did not choose the path, its folder is ours to create.
    is_default: bool,
    service: OnceLock<SqliteLockService>,
}

impl LockFile {
    pub(crate) fn new(path: PathBuf, is_default: bool) -> Self {
        Self {
            path,
            is_default,
            service: OnceLock::new(),
        }
    }

    /// Creates the file and its table.
    fn open(&self) -> Result<&SqliteLockService, LockError> {
        if let Some(service) = self.service.get() {
            return Ok(service);
        }
        if self.is_default {
            let folder = folder(&self.path);
            fs::create_dir_all(folder).map_err(|error| {
                LockError::ActionRequired(format!("cannot create the folder {}: {error}", folder.display()))
            })?;
        }
        let service = SqliteLockService::open(&self.path)?;
        Ok(self.service.get_or_init(|| service))
    }

    /// Runs `work` in a transaction. If the file is unused, returns `T::default()` instead.
    async fn call<T: Default + Send + 'static>(
        &self,
        work: impl FnOnce(&mut Table<'_>) -> Result<T> + Send + 'static,
    ) -> Result<T, LockError> {
        if self.unused().is_some() {
            return Ok(T::default());
        }
        self.open()?.queue.call(move |_, table| work(table)).await
    }

    /// Whether the file lacks the table `locks`. It may be another program's database, to which a read must not add our table.
    fn lacks_table(&self) -> Result<bool> {
        // Open the file for writing, because a read-only connection would leave the files of a write-ahead log behind.
        let connection = Connection::open_with_flags(&self.path, OpenFlags::SQLITE_OPEN_READ_WRITE)?;
        connection.busy_timeout(Duration::ZERO)?;
        connection.query_row(
            "SELECT count(*) = 0 FROM sqlite_schema WHERE name = 'locks'",
            [],
            |row| row.get(0),
        )
    }
}

#[async_trait::async_trait]
impl Admin for LockFile {
    fn locks(&self) -> Result<Arc<dyn LockService>, LockError> {
        Ok(Arc::new(self.open()?.clone()))
    }

    fn unused(&self) -> Option<String> {
        // After an error, the file counts as used. Opening it then explains the error.
        let why = if self.path.try_exists().is_ok_and(|exists| !exists) {
            format!("the lock file {} does not exist", self.path.display())
        } else if self.service.get().is_none() && self.lacks_table().unwrap_or(false) {
            format!("{} has no table of locks", self.path.display())
        } else {
            return None;
        };
        Some(format!(
            "{why}. The first program that leads creates it. If one runs, check that it uses the same --store"
        ))
    }

    async fn stored(&self, stream: &StreamName) -> Result<Option<StoredLock>, LockError> {
        let stream = stream.clone();
        self.call(move |table| table.stored(&stream)).await
    }

    async fn records(&self) -> Result<BTreeMap<StreamName, StoredLock>, LockError> {
        let mut records = BTreeMap::new();
        let streams = self.call(|table| streams(table, LOCKED_STREAMS)).await?;
        for page in streams.chunks(PAGE).map(<[_]>::to_vec) {
            records.extend(self.call(|table| read_all(table, page)).await?);
        }
        Ok(records)
    }

    async fn names(&self) -> Result<BTreeSet<StreamName>, LockError> {
        self.call(names).await
    }

    async fn now(&self) -> Result<SystemTime, LockError> {
        Ok(SystemTime::now())
    }

    async fn release_unchanged(&self, stream: &StreamName, seen: &LockState) -> Result<bool, LockError> {
        let (stream, seen) = (stream.clone(), seen.clone());
        let released = self.call(move |table| {
            let state = table.stored(&stream)?.and_then(StoredLock::record);
            let is_unchanged =
                state.is_some_and(|now| now.holder == seen.holder && now.expires_at == seen.expires_at);
            if is_unchanged {
                table.release(&stream, &seen.holder, None)?;
            }
            Ok(is_unchanged)
        });
        released.await
    }

    async fn check(&self) -> Vec<Finding> {
        if let Some(unused) = self.unused() {
            // Report an unusable location only if the folder exists. The default folder may be missing until the first leader creates it.
            let is_in_place = folder(&self.path).exists();
            return match locate(&self.path) {
                Err(error) if is_in_place => vec![Fix(error.to_string())],
                _ => vec![Hint(unused), rights(&self.path)],
            };
        }
        let findings = self.call(check).await;
        let mut findings = findings.unwrap_or_else(|error| vec![Fix(error.to_string())]);
        if !findings.iter().any(Finding::is_fix) {
            findings.push(Finding::of_write(
                "the lock file",
                self.call(rewrite_header).await,
            ));
        }
        findings
    }
}

fn read_all(table: &mut Table<'_>, streams: Vec<StreamName>) -> Result<Vec<(StreamName, StoredLock)>> {
    let mut records = Vec::new();
    for stream in streams {
        records.extend(table.stored(&stream)?.map(|lock| (stream, lock)));
    }
    Ok(records)
}

/// Runs a query for the names of streams, and leaves out invalid ones.
fn streams(table: &Table<'_>, query: &str) -> Result<Vec<StreamName>> {
    let mut query = table.connection.prepare(query)?;
    let names: Vec<String> = query.query_map([], |row| row.get(0))?.collect::<Result<_>>()?;
    Ok(names.into_iter().flat_map(StreamName::new).collect())
}

fn names(table: &mut Table<'_>) -> Result<BTreeSet<StreamName>> {
    // The table `past_streams` may be missing, because the first release of a lock creates it.
    let past = "SELECT 1 FROM sqlite_schema WHERE name = 'past_streams'";
    let mut names = BTreeSet::from_iter(streams(table, LOCKED_STREAMS)?);
    if table.connection.prepare(past)?.exists([])? {
        names.extend(streams(table, "SELECT stream FROM past_streams")?);
    }
    Ok(names)
}

fn rights(path: &Path) -> Finding {
    let file = path.display();
    if is_writable(path) {
        Fine(format!("this user can write to {file} and its folder"))
    } else {
        Fix(format!(
            "this user cannot write to {file} or its folder, so it cannot lead. Allow both, or choose another file"
        ))
    }
}

fn check(table: &mut Table<'_>) -> Result<Vec<Finding>> {
    let file = table.file.display();
    let damage: String = table
        .connection
        .query_row("PRAGMA integrity_check(locks)", [], |row| row.get(0))?;
    let integrity = if damage == "ok" {
        Fine("the lock file is intact".to_owned())
    } else {
        Fix(format!(
            "{file} is damaged: {damage:?}. Delete it while no process uses it"
        ))
    };
    Ok(vec![rights(table.file), integrity])
}

/// Writes a value again that the file already has. Like each write, that needs space for the journal.
fn rewrite_header(table: &mut Table<'_>) -> Result<()> {
    let version: i32 = table
        .connection
        .pragma_query_value(None, "user_version", |row| row.get(0))?;
    table.connection.pragma_update(None, "user_version", version)
}
