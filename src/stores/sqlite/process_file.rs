//! Proves that a holder has ended, for a takeover before its TTL ends.
//!
//! The holder has a [`ProcessLock`] beside the lock file. A missing or replaced file proves nothing.

use std::{
    fs, io,
    path::{Path, PathBuf},
};

use uuid::Uuid;

use super::file::{folder, with_suffix};
use crate::support::process_lock::{ProcessLock, open_ended};

pub(super) struct ProcessFile {
    /// `UUID:INODE` of the file, for the column `process`. Every version replaces that column when it takes a lock.
    pub(super) id: String,
    _lock: ProcessLock,
}

impl ProcessFile {
    pub(super) fn create(lock_file: &Path) -> io::Result<Self> {
        let uuid = Uuid::new_v4();
        let path = path(lock_file, uuid);
        let lock = ProcessLock::create(path.clone())?;
        Ok(Self {
            id: id(uuid, &path).ok_or(io::ErrorKind::NotFound)?,
            _lock: lock,
        })
    }
}

/// Whether `process` is the id of a [`ProcessFile`] whose processes have all ended.
pub(super) fn has_ended(lock_file: &Path, process: &str) -> bool {
    let Some(Ok(uuid)) = process.split_once(':').map(|(uuid, _)| Uuid::try_parse(uuid)) else {
        return false;
    };
    let path = path(lock_file, uuid);
    // No other file can get the inode while the holder has it open. Compare it last, because the file may be replaced meanwhile.
    open_ended(&path).is_some_and(|_file| id(uuid, &path).is_some_and(|id| id == process))
}

/// Deletes the files of the processes that have ended, unless their id `is_needed`.
pub(super) fn remove_ended(lock_file: &Path, is_needed: impl Fn(&str) -> bool) {
    for entry in fs::read_dir(folder(lock_file)).into_iter().flatten().flatten() {
        if let Some((_, uuid)) = entry.file_name().to_string_lossy().rsplit_once('-')
            && let Ok(uuid) = Uuid::try_parse(uuid)
            && let path = path(lock_file, uuid)
            && id(uuid, &path).is_some_and(|id| has_ended(lock_file, &id) && !is_needed(&id))
        {
            let _ = fs::remove_file(path);
        }
    }
}

fn path(lock_file: &Path, uuid: Uuid) -> PathBuf {
    with_suffix(lock_file, &format!("-process-{}", uuid.simple()))
}

#[cfg(unix)]
fn id(uuid: Uuid, path: &Path) -> Option<String> {
    use std::os::unix::fs::MetadataExt;
    let file = fs::symlink_metadata(path).ok()?;
    file.is_file()
        .then(|| format!("{}:{}", uuid.simple(), file.ino()))
}

#[cfg(not(unix))]
fn id(_: Uuid, _: &Path) -> Option<String> {
    None
}
