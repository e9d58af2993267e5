//! A file that shows whether a process or any of its children still runs.
//!
//! The process takes `flock` on a file of its own. Its children inherit the descriptor, so the kernel frees the file only when the last of
//! them has ended.

use std::{
    fs::{self, File},
    io,
    path::{Path, PathBuf},
};

pub(crate) struct ProcessLock {
    path: PathBuf,
    pub(crate) file: File,
}

impl ProcessLock {
    /// Creates an empty file, and locks it.
    pub(crate) fn create(path: PathBuf) -> io::Result<Self> {
        let file = File::create_new(&path)?;
        let mut lock = Self { path, file };
        lock.file = inheritable(&lock.file)?;
        lock.file.try_lock()?;
        Ok(lock)
    }
}

impl Drop for ProcessLock {
    /// Deletes the file before it is unlocked. This process is still running, and an unlocked file would tell others that it has ended.
    fn drop(&mut self) {
        let _ = fs::remove_file(&self.path);
    }
}

/// Opens the file of a [`ProcessLock`] for reading, if all its processes have ended.
pub(crate) fn open_ended(path: &Path) -> Option<File> {
    // Check the type before opening it, because a named pipe would block.
    fs::symlink_metadata(path).ok().filter(fs::Metadata::is_file)?;
    File::open(path)
        .ok()
        .filter(|file| file.try_lock_shared().is_ok())
}

#[cfg(unix)]
fn inheritable(file: &File) -> io::Result<File> {
    // Use a descriptor from 10 up, because shell scripts overwrite those up to 9, as in `exec 9> FILE`.
    let copy = rustix::io::fcntl_dupfd_cloexec(file, 10)?;
    rustix::io::fcntl_setfd(&copy, rustix::io::FdFlags::empty())?;
    Ok(copy.into())
}

#[cfg(not(unix))]
fn inheritable(_: &File) -> io::Result<File> {
    Err(io::ErrorKind::Unsupported.into())
}
