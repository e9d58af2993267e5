//! Lists, frees and checks the locks in a file, for the command line.

use std::{collections::BTreeMap, sync::Arc, time::SystemTime};

use rusqlite::Result;

use super::{Admin, Finding};
use crate::{
    LockError, LockService, LockState, StreamName,
    stores::{
        SqliteLockService, StoredLock,
        sqlite::{file::is_writable, table::Table},
    },
};

#[async_trait::async_trait]
impl Admin for SqliteLockService {
    fn locks(&self) -> Arc<dyn LockService> {
        Arc::new(self.clone())
    }

    async fn stored(&self, stream: &StreamName) -> Result<Option<StoredLock>, LockError> {
        let stream = stream.clone();
        self.queue.call(move |_, table| table.stored(&stream)).await
    }

    async fn records(&self) -> Result<BTreeMap<StreamName, StoredLock>, LockError> {
        let mut records = BTreeMap::new();
        let mut last = Some(String::new());
        while let Some(after) = last {
            let page = self.queue.call(move |_, table| page(table, &after)).await?;
            records.extend(page.records);
            last = page.last;
        }
        Ok(records)
    }

    async fn now(&self) -> Result<SystemTime, LockError> {
        Ok(SystemTime::now())
    }

    async fn release_unchanged(&self, stream: &StreamName, seen: &LockState) -> Result<bool, LockError> {
        let (stream, seen) = (stream.clone(), seen.clone());
        let released = self.queue.call(move |_, table| {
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
        let findings = self.queue.call(|_, table| check(table)).await;
        findings.unwrap_or_else(|error| vec![Finding::Fix(error.to_string())])
    }
}

struct Page {
    records: Vec<(StreamName, StoredLock)>,
    /// The name after which the next page begins. `None` at the end.
    last: Option<String>,
}

fn page(table: &mut Table<'_>, after: &str) -> Result<Page> {
    let mut names = table
        .connection
        .prepare("SELECT stream FROM locks WHERE stream > ?1 ORDER BY stream LIMIT 500")?;
    let names: Vec<String> = names
        .query_map([after], |row| row.get(0))?
        .collect::<Result<_>>()?;
    let last = names.last().cloned();
    let mut records = Vec::new();
    for stream in names.into_iter().flat_map(StreamName::new) {
        records.extend(table.stored(&stream)?.map(|lock| (stream, lock)));
    }
    Ok(Page { records, last })
}

fn check(table: &Table<'_>) -> Result<Vec<Finding>> {
    let file = table.file.display();
    let rights = if is_writable(table.file) {
        Finding::Fine(format!("this user can write to {file} and its folder"))
    } else {
        Finding::Fix(format!(
            "this user cannot write to {file} or its folder, so it cannot lead. Allow both, or choose another file"
        ))
    };
    let damage: String = table
        .connection
        .query_row("PRAGMA integrity_check(locks)", [], |row| row.get(0))?;
    let integrity = if damage == "ok" {
        Finding::Fine("the lock file is intact".to_owned())
    } else {
        Finding::Fix(format!(
            "{file} is damaged: {damage:?}. Delete it while no process uses it"
        ))
    };
    Ok(vec![rights, integrity])
}
