//! Lets the releases that have begun reach the store before the process exits.
//!
//! If `main` returns an error or panics, it drops its leaderships, but nothing awaits their release. The exit handler only waits. It never
//! begins a release, so work that still has a clone of its leadership keeps the lock.

use std::{
    ffi::c_int,
    process,
    sync::{Mutex, OnceLock},
    thread::sleep,
    time::{Duration, Instant},
};

use tokio_util::sync::CancellationToken;

use super::predecessors::remove_unused_file;
use crate::support::mutex::lock;

const LIMIT: Duration = Duration::from_secs(1);

/// `None` after [`never_wait`].
static AWAITED: Mutex<Option<Vec<CancellationToken>>> = Mutex::new(Some(Vec::new()));
/// The process that has installed the handler. A forked child inherits the handler, but not the thread that sends the releases.
static INSTALLED_BY: OnceLock<u32> = OnceLock::new();

// The standard library has no exit handlers, and does not drop the thread-local values of the main thread on each system.
#[allow(unsafe_code, reason = "`atexit` only stores a pointer to a safe function")]
unsafe extern "C" {
    safe fn atexit(handler: extern "C" fn()) -> c_int;
}

/// Delays the exit of the process until `done` is cancelled.
pub(super) fn wait_for(done: &CancellationToken) {
    if done.is_cancelled() {
        return;
    }
    install_handler();
    let Some(awaited) = &mut *lock(&AWAITED) else {
        return;
    };
    // Prune only instead of growing, because thousands of streams may stop at once.
    if awaited.len() == awaited.capacity() {
        awaited.retain(|done| !done.is_cancelled());
    }
    awaited.push(done.clone());
}

/// For a program whose work runs in other processes. If it panics, it drops its leaderships although that work goes on.
pub(crate) fn never_wait() {
    *lock(&AWAITED) = None;
}

pub(super) fn install_handler() {
    INSTALLED_BY.get_or_init(|| {
        // This fails only without memory. The locks then expire.
        atexit(at_exit);
        process::id()
    });
}

extern "C" fn at_exit() {
    if INSTALLED_BY.get() != Some(&process::id()) {
        return;
    }
    let began = Instant::now();
    // Poll, because an executor needs thread-local values, which may be gone by now.
    while !lock(&AWAITED)
        .iter()
        .flatten()
        .all(CancellationToken::is_cancelled)
        && began.elapsed() < LIMIT
    {
        sleep(Duration::from_millis(1));
    }
    remove_unused_file();
}
