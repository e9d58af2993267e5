//! Notices the progress of the command: a touch of its progress file, or a good answer to the [`Probe`]. The election decides when
//! the lack of it is a stall.

use std::{
    cell::RefCell,
    env,
    fs::{self, DirBuilder, File, Permissions},
    io,
    os::{
        fd::AsRawFd,
        unix::fs::{DirBuilderExt, MetadataExt, PermissionsExt},
    },
    path::{self, Path, PathBuf},
    time::Duration,
};

use nix::{
    fcntl::AT_FDCWD,
    sys::{
        memfd::{MFdFlags, memfd_create},
        stat::{UtimensatFlags, utimensat},
        time::TimeSpec,
    },
};
use tokio::{select, time::sleep};
use uuid::Uuid;

use super::probe::Probe;
use crate::Leadership;

pub(super) const VARIABLE: &str = "LEASEWARDEN_PROGRESS_FILE";

pub(super) struct Progress<'a> {
    pub(super) file: PathBuf,
    /// The temporary folder of the file, which is removed at the end. It lets the command replace the file, or run as another user.
    pub(super) folder: Option<PathBuf>,
    /// Without a folder, the file is this memfd under `/proc`. It needs no file system, and leaves nothing behind after a crash.
    _memory: Option<File>,
    /// The time between two checks of the file.
    interval: Duration,
    probe: Option<&'a Probe>,
    probe_error: RefCell<Option<String>>,
}

impl<'a> Progress<'a> {
    /// Creates the file even without a watchdog, so that the same script runs with and without one, and a long drain can show progress.
    pub(super) fn new(watchdog: Option<Duration>, probe: Option<&'a Probe>) -> io::Result<Self> {
        // A container with a read-only root file system still has /dev/shm.
        let in_folder = |_| {
            [env::temp_dir(), "/dev/shm".into()]
                .iter()
                .find_map(|parent| create_in(parent))
        };
        let (file, folder, memory) = match watchdog.and_then(in_folder) {
            Some((file, folder)) => (file, Some(folder), None),
            None => {
                let open = File::from(memfd_create(c"progress", MFdFlags::MFD_CLOEXEC)?);
                (path_of(&open), None, Some(open))
            }
        };
        // A touch counts only when we see it, so this interval delays it by at most 2 % of the watchdog.
        let interval = watchdog.map_or(Duration::MAX, |watchdog| watchdog / 50);
        Ok(Self {
            file,
            folder,
            _memory: memory,
            interval: interval.min(Duration::from_secs(1)),
            probe,
            probe_error: RefCell::default(),
        })
    }

    pub(super) fn probe_error(&self) -> Option<String> {
        self.probe_error.borrow().clone()
    }

    /// Reports all progress from now on. It also calls `on_good_answer` after each good answer to the probe. It never completes.
    pub(super) async fn watch(&self, leadership: &Leadership, on_good_answer: impl Fn()) {
        // If we run under another `leasewarden run`, touch its progress file too. Our command sees only our file in the variable.
        let outer = env::var_os(VARIABLE);
        let report = || {
            leadership.progress();
            if let Some(outer) = &outer {
                let now = TimeSpec::UTIME_NOW;
                let _ = utimensat(AT_FDCWD, &**outer, &now, &now, UtimensatFlags::FollowSymlink);
            }
        };
        let Some(probe) = self.probe else {
            return self.watch_file(report).await;
        };
        select! {
            () = self.watch_file(report) => {}
            () = probe.repeat(|answer| {
                if answer.is_ok() {
                    on_good_answer();
                    report();
                }
                self.probe_error.replace(answer.err());
            }) => {}
        }
    }

    async fn watch_file(&self, report: impl Fn()) {
        let mut last = version_of(&self.file);
        loop {
            sleep(self.interval).await;
            let mut version = version_of(&self.file);
            if version.is_some() && version != last {
                report();
            }
            // If somebody has cleaned /tmp, create the folder again. Without it, the command could never touch the file.
            if version.is_none()
                && !self.file.parent().is_some_and(Path::exists)
                && self.folder.as_ref().is_some_and(|folder| {
                    let _ = fs::remove_dir(folder);
                    create(folder, &self.file).is_ok()
                })
            {
                version = version_of(&self.file);
            }
            last = version;
        }
    }
}

impl Drop for Progress<'_> {
    fn drop(&mut self) {
        if let Some(folder) = &self.folder {
            let _ = fs::remove_dir_all(folder);
        }
    }
}

/// The path at which other processes find a file that this process has open.
pub(super) fn path_of(file: &File) -> PathBuf {
    format!("/proc/{}/fd/{}", std::process::id(), file.as_raw_fd()).into()
}

/// A value that changes with each touch of the file. It is never compared with a clock, which may jump.
fn version_of(file: &Path) -> Option<impl PartialEq + use<>> {
    let file = fs::metadata(file).ok()?;
    Some((
        file.ino(),
        file.len(),
        file.modified().ok(),
        file.ctime(),
        file.ctime_nsec(),
    ))
}

/// Returns the file and its folder.
fn create_in(parent: &Path) -> Option<(PathBuf, PathBuf)> {
    let random = || Uuid::new_v4().simple().to_string();
    // Absolute, because the command may change its directory.
    let folder = path::absolute(parent)
        .ok()?
        .join(format!("leasewarden-{}", random()));
    let file = folder.join(random()).join("progress");
    if create(&folder, &file).is_err() {
        let _ = fs::remove_dir_all(&folder);
        return None;
    }
    Some((file, folder))
}

/// Any user who knows the path of `file` may write or replace it. Others cannot learn the path, because they may not list `folder`.
fn create(folder: &Path, file: &Path) -> io::Result<()> {
    let inner = file.parent().unwrap_or(folder);
    DirBuilder::new().mode(0o700).create(folder)?;
    fs::create_dir(inner)?;
    File::create_new(file)?;
    for (path, mode) in [(file, 0o666), (inner, 0o777), (folder, 0o711)] {
        fs::set_permissions(path, Permissions::from_mode(mode))?;
    }
    Ok(())
}

#[cfg(test)]
mod tests;
