//! Waits for a condition.

use std::{
    fmt::Display,
    thread::sleep,
    time::{Duration, Instant},
};

/// How long to wait. This is generous on purpose, because a busy machine is slow.
pub const LIMIT: Duration = Duration::from_secs(180);

/// Calls `look` until it returns a value, and returns that.
///
/// # Panics
/// If there is no value within [`LIMIT`].
pub fn eventually<T>(what: impl Display, look: impl Fn() -> Option<T>) -> T {
    eventually_within(LIMIT, what, look)
}

/// Like [`eventually`], for a condition that may take longer.
///
/// # Panics
/// If there is no value within `limit`.
pub fn eventually_within<T>(limit: Duration, what: impl Display, look: impl Fn() -> Option<T>) -> T {
    let begun = Instant::now();
    loop {
        if let Some(found) = look() {
            return found;
        }
        assert!(
            begun.elapsed() < limit,
            "gave up after {limit:?}, waiting for this: {what}"
        );
        sleep(Duration::from_millis(100));
    }
}
