//! The mark: a random line in a container's termination log, which later proves that this container has ended.
//!
//! The kubelet makes a new termination log for each start of a container, and copies it into the Pod's status when the runtime reports
//! the exit. A Lease has only the mark's hash. Whoever knows the mark can get the lock released, so it is never logged.

use std::{
    fs::{self, File},
    io::{self, Read, Write},
    path::Path,
    sync::Once,
    time::Duration,
};

use data_encoding::HEXLOWER;
use sha2::{Digest, Sha256};
use tokio::{sync::Mutex, task::spawn_blocking, time::timeout};

use super::protocol::wire::MarkHash;
use crate::support::{
    container::{Mounts, TERMINATION_LOG},
    log::log,
    telemetry::LEASE,
};

const PREFIX: &str = "leasewarden-ended:";
const DIGITS: usize = 32;
/// The most bytes of a termination log that the kubelet copies into the Pod's status.
const LOG_MAX: u64 = 4096;
/// A disk that hangs delays an acquisition by no more than this.
const DISK_LIMIT: Duration = Duration::from_secs(10);

/// The hash of the first mark in a termination message. The kubelet may put the runtime's own message in front of it.
pub(crate) fn hash_in(message: &str) -> Option<MarkHash> {
    let mark = message[message.find(PREFIX)?..].get(..PREFIX.len() + DIGITS)?;
    let is_hex = mark[PREFIX.len()..].bytes().all(|byte| byte.is_ascii_hexdigit());
    is_hex.then(|| HEXLOWER.encode(&Sha256::digest(mark)).into())
}

/// The hash of this container's mark. `None` if the container cannot be marked. The first failure logs why.
pub(super) async fn of_this_container() -> Option<MarkHash> {
    // Mark under a mutex, so that streams that start together do not each add a mark.
    static MARKING: Mutex<()> = Mutex::const_new(());
    static WARNING: Once = Once::new();
    let marking = async {
        let guard = MARKING.lock().await;
        spawn_blocking(move || {
            let _guard = guard;
            ensure(Path::new(TERMINATION_LOG), &Mounts::read())
        })
        .await?
    };
    let error = match timeout(DISK_LIMIT, marking).await {
        Ok(Ok(hash)) => return Some(hash),
        Ok(Err(error)) => error,
        Err(elapsed) => elapsed.into(),
    };
    WARNING.call_once(|| {
        log!(warn, target: LEASE, %error, "crash takeover cannot use {TERMINATION_LOG}, so the operator will not release the lock after a crash");
    });
    None
}

/// Reuses the mark of the termination log, or adds one if the log is empty.
fn ensure(log: &Path, mounts: &Mounts) -> io::Result<MarkHash> {
    if mounts.start().is_none() {
        return Err(io::Error::other(
            "no kubelet has mounted it. Run in a Pod, with the default terminationMessagePath",
        ));
    }
    if fs::metadata(log)?.len() == 0 {
        // A UUID has fixed version and variant bits. XOR with a rotated second UUID makes all 128 bits random.
        let random = || uuid::Uuid::new_v4().as_u128();
        let line = format!("{PREFIX}{:0DIGITS$x}\n", random() ^ random().rotate_left(64));
        File::options()
            .append(true)
            .open(log)?
            .write_all(line.as_bytes())?;
    }
    // Read the mark back from the log, because another process of this container may have written its mark first.
    let mut message = Vec::new();
    File::open(log)?.take(LOG_MAX).read_to_end(&mut message)?;
    hash_in(&String::from_utf8_lossy(&message))
        .ok_or_else(|| io::Error::other("it already has a message of your program"))
}

#[cfg(test)]
mod tests;
