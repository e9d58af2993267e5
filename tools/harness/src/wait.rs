//! Waits for a condition, with a deadline.

use std::{
    fmt::Debug,
    time::{Duration, Instant},
};

use tokio::time::{sleep, timeout};

/// How long to wait for a condition. This is generous on purpose, because a busy machine is slow.
pub const LIMIT: Duration = Duration::from_secs(60);

/// The result of one check: a `bool`, an `Option`, or a `Result` whose error is what the check saw instead.
pub trait Outcome {
    /// The result of the wait.
    type Value;

    /// The value, or a text for the failure message.
    fn into_result(self) -> Result<Self::Value, String>;
}

impl Outcome for bool {
    type Value = ();

    fn into_result(self) -> Result<(), String> {
        self.then_some(()).into_result()
    }
}

impl<T> Outcome for Option<T> {
    type Value = T;

    fn into_result(self) -> Result<T, String> {
        self.ok_or_else(String::new)
    }
}

impl<T, E: Debug> Outcome for Result<T, E> {
    type Value = T;

    fn into_result(self) -> Result<T, String> {
        // The error is often a log, which is unreadable on one line.
        self.map_err(|seen| {
            let seen = format!("{seen:?}").replace("\\n", "\n").replace("\\\"", "\"");
            format!("\nlast seen: {seen}")
        })
    }
}

/// Repeats `check` until it succeeds, and returns its value. Fails after [`LIMIT`], with `what` and what the last check saw.
///
/// The compiler cannot prove that this future is `Send`, so it does not work inside `tokio::spawn`.
pub async fn eventually<O: Outcome>(what: impl Debug, check: impl AsyncFnMut() -> O) -> O::Value {
    eventually_within(LIMIT, what, check).await
}

/// Like [`eventually`], for a condition that takes longer by design.
pub async fn eventually_within<O: Outcome>(
    limit: Duration,
    what: impl Debug,
    mut check: impl AsyncFnMut() -> O,
) -> O::Value {
    let wait = Wait::new(limit);
    loop {
        let asked = Instant::now();
        let Ok(outcome) = timeout(limit, check()).await else {
            panic!("a check did not return within {limit:?}: {what:?}");
        };
        let pause = match outcome.into_result() {
            Ok(value) => return value,
            Err(seen) => wait.pause(asked, &what, &seen),
        };
        sleep(pause).await;
    }
}

/// Like [`eventually_within`], for a check that awaits nothing. The compiler can prove that this future is `Send`, which it cannot
/// for an async closure that borrows.
pub(crate) async fn until<O: Outcome>(
    limit: Duration,
    what: impl Debug,
    mut check: impl FnMut() -> O,
) -> O::Value {
    let wait = Wait::new(limit);
    loop {
        let asked = Instant::now();
        let pause = match check().into_result() {
            Ok(value) => return value,
            Err(seen) => wait.pause(asked, &what, &seen),
        };
        sleep(pause).await;
    }
}

/// Whether `check` succeeds within `limit`. This is for a tool that reports a missed deadline, and goes on.
pub async fn happens_within(limit: Duration, mut check: impl AsyncFnMut() -> bool) -> bool {
    let (begun, pauses) = (Instant::now(), Wait::new(Duration::MAX));
    while begun.elapsed() < limit {
        let asked = Instant::now();
        if check().await {
            return true;
        }
        sleep(pauses.pause(asked, &(), "")).await;
    }
    false
}

/// Awaits a future. Fails after [`LIMIT`].
pub async fn within<T>(what: impl Debug, future: impl Future<Output = T>) -> T {
    let result = timeout(LIMIT, future).await;
    result.unwrap_or_else(|_| panic!("not within {LIMIT:?}: {what:?}"))
}

/// Decides when to check again, and when to give up.
pub(crate) struct Wait {
    begun: Instant,
    limit: Duration,
}

impl Wait {
    pub(crate) fn new(limit: Duration) -> Self {
        let begun = Instant::now();
        Self { begun, limit }
    }

    /// The pause after a failed check that began at `asked`. It grows with the wait and with the cost of a check, because checks
    /// take processor time from what they wait for.
    pub(crate) fn pause(&self, asked: Instant, what: &impl Debug, seen: &str) -> Duration {
        let (waited, limit) = (self.begun.elapsed(), self.limit);
        assert!(waited < limit, "not within {limit:?}: {what:?}{seen}");
        let by_wait = (waited / 8).clamp(Duration::from_millis(2), Duration::from_millis(100));
        by_wait.max((asked.elapsed() * 2).min(Duration::from_millis(250)))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    #[should_panic = "\"it leads\"\nlast seen: \"standby\""]
    fn a_wait_that_fails_says_what_it_saw_last() {
        crate::blocking::eventually_within(Duration::ZERO, "it leads", || Err::<(), _>("standby"));
    }
}
