//! Opens the lock file, and says what is wrong with it.

use std::{
    fs::File,
    io,
    path::{Path, PathBuf},
    sync::{LazyLock, Mutex},
    thread,
    time::Duration,
};

use rusqlite::{Connection, ErrorCode, OpenFlags};

use crate::{
    lock::LockError,
    support::{
        last_logged::{LOG_AGAIN, LastLogged},
        log::log,
        mutex::lock,
        telemetry::LOCK,
    },
};

/// The longest time that a connection sleeps before it tries a busy file again.
pub(super) const BUSY_SLEEP: Duration = Duration::from_millis(100);

const BUSY_CAUSE: &str = "Another process keeps reading or writing it, such as a backup, an open sqlite3 shell or a stopped replica";

/// Keeps other threads from connecting until a new file is closed, because closing a file drops all POSIX locks of the process on it.
static CREATING: Mutex<()> = Mutex::new(());

/// Returns the absolute path, because the program may change to another folder later. Fails if other machines may share the file.
pub(crate) fn locate(given: &Path) -> Result<PathBuf, LockError> {
    let unusable = |error: io::Error| {
        LockError::ActionRequired(format!("cannot use the lock file {}: {error}", given.display()))
    };
    let file = std::path::absolute(given).map_err(unusable)?;
    if is_shared(folder(&file)).map_err(unusable)? {
        return Err(LockError::ActionRequired(format!(
            "the lock file {} is on a file system that other machines may share, but it can lock only one machine. Choose a file on a \
             local disk",
            file.display()
        )));
    }
    Ok(file)
}

pub(crate) fn folder(file: &Path) -> &Path {
    file.parent().unwrap_or(file)
}

/// The path of a file that belongs to `file`, such as its journal.
pub(super) fn with_suffix(file: &Path, suffix: &str) -> PathBuf {
    let mut path = file.as_os_str().to_owned();
    path.push(suffix);
    path.into()
}

/// Creates a missing file with the mode of `model`, and with its group and owner if this user may set them. Otherwise, one
/// `sudo leasewarden pause` would leave a file that no replica can use. If this fails, [`connect`] reports why.
pub(super) fn create_like(file: &Path, model: &Path) -> io::Result<()> {
    let (_creating, model) = (lock(&CREATING), model.metadata()?);
    let created = File::create_new(file)?;
    created.set_permissions(model.permissions())?;
    #[cfg(unix)]
    {
        use std::os::unix::fs::{MetadataExt, fchown};
        fchown(&created, None, Some(model.gid()))?;
        fchown(&created, Some(model.uid()), None)?;
    }
    Ok(())
}

pub(super) fn connect(file: &Path) -> rusqlite::Result<Connection> {
    let flags =
        OpenFlags::SQLITE_OPEN_READ_WRITE | OpenFlags::SQLITE_OPEN_CREATE | OpenFlags::SQLITE_OPEN_NO_MUTEX;
    #[allow(unused_mut, reason = "only newer versions of rusqlite need it")]
    let mut connection = {
        let _creating = lock(&CREATING);
        if !file.exists() {
            // Create the file ourselves, because SQLite forbids group writes whatever the umask. If this fails, SQLite reports why.
            let _ = File::options().append(true).create(true).open(file);
        }
        Connection::open_with_flags(file, flags)?
    };
    connection.busy_handler(Some(wait_while_busy))?;
    // A power failure must not undo an acquisition, because another holder would then get the same token.
    connection.pragma_update(None, "synchronous", "EXTRA")?;
    Ok(connection)
}

/// Backs off as SQLite does, for 5 s in all. It logs the cause after 1 s, because a leader with a short TTL gives up before 5 s.
fn wait_while_busy(tries: i32) -> bool {
    const FIRST_MILLIS: [u64; 11] = [1, 2, 5, 10, 15, 20, 25, 25, 25, 50, 50];
    const TRIES_IN_1_S: i32 = 19;
    const TRIES_IN_5_S: i32 = 59;
    static LOGGED: LazyLock<Mutex<LastLogged<()>>> = LazyLock::new(Mutex::default);
    if tries == TRIES_IN_1_S && lock(&LOGGED).is_due((), LOG_AGAIN) {
        log!(warn, target: LOCK, "the lock file has been busy for a second. {BUSY_CAUSE}");
    }
    let first = usize::try_from(tries)
        .ok()
        .and_then(|tries| FIRST_MILLIS.get(tries));
    thread::sleep(first.copied().map_or(BUSY_SLEEP, Duration::from_millis));
    tries + 1 < TRIES_IN_5_S
}

/// Whether this user may create or change the file, and create its journal.
#[cfg(unix)]
pub(crate) fn is_writable(file: &Path) -> bool {
    let may_write = |path: &Path| rustix::fs::access(path, rustix::fs::Access::WRITE_OK).is_ok();
    match file.canonicalize() {
        // The journal is beside the target of a symbolic link.
        Ok(file) => may_write(&file) && may_write(folder(&file)),
        Err(_) => file.ancestors().find(|path| path.exists()).is_some_and(may_write),
    }
}

#[cfg(not(unix))]
pub(crate) fn is_writable(_: &Path) -> bool {
    false
}

pub(super) fn explain(file: &Path, error: &rusqlite::Error) -> LockError {
    let text = format!("cannot use the lock file {}: {error}", file.display());
    let code = match error {
        // A table with this name has other columns.
        rusqlite::Error::SqlInputError { .. } => Some(ErrorCode::NotADatabase),
        _ => error.sqlite_error_code(),
    };
    match code {
        Some(ErrorCode::CannotOpen | ErrorCode::PermissionDenied | ErrorCode::ReadOnly) => {
            LockError::ActionRequired(format!(
                "{text}.{} This user must be able to write to the file and its folder",
                obstacle(file).unwrap_or_default()
            ))
        }
        Some(ErrorCode::SystemIoFailure) => {
            LockError::Unknown(format!("{text}.{}", obstacle(file).unwrap_or_default()))
        }
        Some(ErrorCode::DatabaseBusy) => LockError::Unknown(format!(
            "{text}. {BUSY_CAUSE}. Find it with `fuser {}`",
            file.display()
        )),
        Some(ErrorCode::DatabaseCorrupt | ErrorCode::NotADatabase) => LockError::ActionRequired(format!(
            "{text}. Choose another file, or delete this one while no process uses it"
        )),
        _ => LockError::Unknown(text),
    }
}

/// A sentence about the first file or folder that this user may not use. SQLite's error does not say which of its files it means.
#[cfg(unix)]
fn obstacle(file: &Path) -> Option<String> {
    use std::os::unix::fs::MetadataExt;

    use rustix::fs::{Access, access};

    let file = file.canonicalize().unwrap_or_else(|_| file.to_owned());
    // Another program may have switched the file to a write-ahead log.
    let files = ["", "-journal", "-wal", "-shm"].map(|suffix| with_suffix(&file, suffix));
    let paths = files.iter().map(PathBuf::as_path).chain([folder(&file)]);
    let is_denied =
        |path: &&Path| access(*path, Access::READ_OK | Access::WRITE_OK) == Err(rustix::io::Errno::ACCESS);
    if let Some((path, found)) = paths
        .filter(is_denied)
        .find_map(|path| Some((path, path.metadata().ok()?)))
    {
        let (user, group, mode) = (found.uid(), found.gid(), found.mode() & 0o7777);
        return Some(format!(
            " {} belongs to user {user} and group {group}, and has mode {mode:03o}.",
            path.display()
        ));
    }
    let (journal, is_sticky) = (&files[1], folder(&file).metadata().ok()?.mode() & 0o1000 != 0);
    let user = journal.metadata().ok().filter(|_| is_sticky)?.uid();
    Some(format!(
        " Only user {user} may delete {}, because its folder has the sticky bit.",
        journal.display()
    ))
}

#[cfg(not(unix))]
fn obstacle(_: &Path) -> Option<String> {
    None
}

/// Whether other machines may use this folder, too.
#[cfg(all(target_os = "linux", target_pointer_width = "64"))]
fn is_shared(folder: &Path) -> io::Result<bool> {
    /// Magic numbers from `linux/magic.h`, or from the file system's own source. FUSE counts as shared, because we cannot tell.
    const SHARED: [u64; 16] = [
        0x6969,      // NFS
        0x517B,      // SMB
        0xFF53_4D42, // CIFS
        0xFE53_4D42, // SMB 2
        0x0102_1997, // 9P
        0x6573_5546, // FUSE: sshfs, GlusterFS, virtiofs
        0x00C3_6400, // Ceph
        0x5346_414F, // AFS
        0x6B41_4653, // AFS in the kernel
        0x7375_7245, // Coda
        0x0BD0_0BD0, // Lustre
        0x4750_4653, // GPFS
        0x0116_1970, // GFS2
        0x7461_636F, // OCFS2
        0x786F_4256, // VirtualBox
        0x1983_0326, // BeeGFS
    ];
    let kind = rustix::fs::statfs(folder)?.f_type;
    Ok(SHARED
        .iter()
        .any(|&shared| i128::from(shared) == i128::from(kind)))
}

#[cfg(not(all(target_os = "linux", target_pointer_width = "64")))]
#[allow(clippy::unnecessary_wraps)]
fn is_shared(_: &Path) -> io::Result<bool> {
    Ok(false)
}

#[cfg(all(test, target_os = "linux"))]
mod tests {
    #[test]
    fn a_local_disk_is_not_refused() {
        assert!(!super::is_shared("/dev/shm".as_ref()).unwrap());
    }
}
