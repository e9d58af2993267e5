//! Sends a request again if it has timed out because the machine stood still.
//!
//! A request may take 2 s with Redis and 5 s with MongoDB, and no setting changes that. An elector retries by itself, but a single call or
//! a command such as `status` reports the timeout.

use std::{
    pin::pin,
    time::{Duration, Instant},
};

use tokio::time::timeout;

const TICK: Duration = Duration::from_millis(100);
/// If a tick takes this long, the test itself was not running.
const STALL: Duration = Duration::from_secs(1);
/// A command that runs for seconds can meet the next stall too.
const RESENDS_MAX: usize = 2;

/// Returns the first result, unless it is a timeout during a stall. So a wrong answer, or a timeout that the product causes, fails the test.
pub(crate) async fn resend_after_a_stall<T>(
    mut request: impl AsyncFnMut() -> T,
    is_timeout: impl Fn(&T) -> bool,
) -> T {
    for _ in 0..RESENDS_MAX {
        let (result, has_stalled) = watch_for_a_stall(request()).await;
        if !(has_stalled && is_timeout(&result)) {
            return result;
        }
        eprintln!("a request has timed out while the machine stood still, and is sent again");
    }
    request().await
}

async fn watch_for_a_stall<T>(request: impl Future<Output = T>) -> (T, bool) {
    let mut request = pin!(request);
    let (mut last_tick, mut has_stalled) = (Instant::now(), false);
    loop {
        let result = timeout(TICK, &mut request).await;
        let now = Instant::now();
        has_stalled |= now - last_tick >= STALL;
        last_tick = now;
        if let Ok(result) = result {
            return (result, has_stalled);
        }
    }
}
