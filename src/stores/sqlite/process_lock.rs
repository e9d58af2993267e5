//! Proves that a holder has ended, for a takeover before its TTL ends.
//!
//! The holder takes `flock` on an empty file of its own, beside the lock file. Its children inherit the descriptor, so the kernel frees
//! the file only when the last of them has ended. A missing or replaced file proves nothing.

use std::{
    fs::{self, File},
    io,
    path::{Path, PathBuf},
};

use uuid::Uuid;

use super::file::folder;

pub(super) struct ProcessLock {
    /// `UUID:INODE` of the file, for the column `process`. Every version replaces that column when it takes a lock.
    pub(super) id: String,
    path: PathBuf,
    _locked: File,
}

impl ProcessLock {
    pub(super) fn create(lock_file: &Path) -> io::Result<Self> {
        let uuid = Uuid::new_v4();
        let path = path(lock_file, uuid);
        let file = inheritable(&File::create_new(&path)?)?;
        file.try_lock()?;
        Ok(Self {
            id: id(uuid, &path).ok_or(io::ErrorKind::NotFound)?,
            path,
            _locked: file,
        })
    }
}

impl Drop for ProcessLock {
    /// Deletes the file before it is unlocked. This process is still running, and an unlocked file would tell others that it has ended.
    fn drop(&mut self) {
        let _ = fs::remove_file(&self.path);
    }
}

/// Whether `process` is the id of a [`ProcessLock`] whose processes have all ended.
pub(super) fn has_ended(lock_file: &Path, process: &str) -> bool {
    let Some(Ok(uuid)) = process.split_once(':').map(|(uuid, _)| Uuid::try_parse(uuid)) else {
        return false;
    };
    let path = path(lock_file, uuid);
    // No other file can get the inode while the holder has it open.
    let is_original = || id(uuid, &path).is_some_and(|id| id == process);
    // Check the file before opening it, because a named pipe would block. Check again afterwards, because it may have been replaced.
    is_original() && File::open(&path).is_ok_and(|file| file.try_lock_shared().is_ok() && is_original())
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
    let mut path = lock_file.as_os_str().to_owned();
    path.push(format!("-process-{}", uuid.simple()));
    path.into()
}

#[cfg(unix)]
fn id(uuid: Uuid, path: &Path) -> Option<String> {
    use std::os::unix::fs::MetadataExt;
    let file = fs::symlink_metadata(path).ok()?;
    file.is_file()
        .then(|| format!("{}:{}", uuid.simple(), file.ino()))
}

#[cfg(unix)]
fn inheritable(file: &File) -> io::Result<File> {
    // Use a descriptor from 10 up, because shell scripts overwrite those up to 9, as in `exec 9> FILE`.
    let copy = rustix::io::fcntl_dupfd_cloexec(file, 10)?;
    rustix::io::fcntl_setfd(&copy, rustix::io::FdFlags::empty())?;
    Ok(copy.into())
}

#[cfg(not(unix))]
fn id(_: Uuid, _: &Path) -> Option<String> {
    None
}

#[cfg(not(unix))]
fn inheritable(_: &File) -> io::Result<File> {
    Err(io::ErrorKind::Unsupported.into())
}
