//! The harness for code that is not async. These functions also work inside a runtime, and block its thread.

use std::{
    fmt::Debug,
    process::Command,
    time::{Duration, Instant},
};

use crate::{LIMIT, Outcome, Output, wait::Wait};

/// Like [`eventually`](crate::eventually).
pub fn eventually<O: Outcome>(what: impl Debug, check: impl FnMut() -> O) -> O::Value {
    eventually_within(LIMIT, what, check)
}

/// Like [`eventually_within`](crate::eventually_within).
pub fn eventually_within<O: Outcome>(
    limit: Duration,
    what: impl Debug,
    mut check: impl FnMut() -> O,
) -> O::Value {
    let wait = Wait::new(limit);
    loop {
        let asked = Instant::now();
        match check().into_result() {
            Ok(value) => return value,
            Err(seen) => std::thread::sleep(wait.pause(asked, &what, &seen)),
        }
    }
}

/// Like [`output`](crate::output).
pub fn output(command: &mut Command) -> Output {
    run(crate::output(command))
}

/// Runs any other future of the harness, such as `http::get(url)` or `process.ends()`, on a thread with a runtime of its own.
pub fn run<T: Send>(future: impl Future<Output = T> + Send) -> T {
    std::thread::scope(|scope| {
        let thread = scope.spawn(|| {
            let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build();
            runtime.unwrap().block_on(future)
        });
        thread
            .join()
            .unwrap_or_else(|panic| std::panic::resume_unwind(panic))
    })
}
