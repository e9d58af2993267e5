//! Tells a timeout that a standstill of the machine has caused from one that the product has caused.
//!
//! Use this only for timeouts that no setting can lengthen, such as the 2 s of a request to Redis. After a standstill, all timers that
//! are due fire at once, so they can end a request that has had no time.

use std::{
    pin::pin,
    time::{Duration, Instant},
};

use tokio::time::timeout;

const TICK: Duration = Duration::from_millis(50);
/// If a tick takes this long, the test itself was not running.
const STANDSTILL: Duration = Duration::from_millis(750);
/// By this time after a standstill, all processes have caught up.
const CATCH_UP: Duration = Duration::from_secs(2);
/// A command that runs for seconds can meet the next standstill too.
const MAX_RESENDS: usize = 2;

/// Awaits `future`, and also returns whether the machine stood still just before its end.
pub async fn notice_standstill<T>(future: impl Future<Output = T>) -> (T, bool) {
    let (value, resumed) = last_standstill(future).await;
    (value, resumed.is_some_and(|at| at.elapsed() < CATCH_UP))
}

/// Returns the first result, unless it is a timeout during a standstill. So a wrong answer, or any other timeout, fails the test.
pub async fn resend_after_standstill<T>(
    mut request: impl AsyncFnMut() -> T,
    is_timeout: impl Fn(&T) -> bool,
) -> T {
    for _ in 0..MAX_RESENDS {
        let (result, resumed) = last_standstill(request()).await;
        if resumed.is_none() || !is_timeout(&result) {
            return result;
        }
        eprintln!("a request has timed out while the machine stood still, and is sent again");
    }
    request().await
}

/// Awaits `future`, and also returns when the last standstill in that time ended.
async fn last_standstill<T>(future: impl Future<Output = T>) -> (T, Option<Instant>) {
    let mut future = pin!(future);
    let mut last_tick = Instant::now();
    let mut resumed = None;
    loop {
        let result = timeout(TICK, &mut future).await;
        let now = Instant::now();
        if now - last_tick >= STANDSTILL {
            resumed = Some(now);
        }
        last_tick = now;
        if let Ok(value) = result {
            return (value, resumed);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn a_standstill_excuses_two_timeouts_and_no_wrong_answer() {
        for (is_timeout, expected) in [(true, 3), (false, 1)] {
            let mut sent = 0;
            let stand_still = async || {
                sent += 1;
                std::thread::sleep(STANDSTILL);
            };
            resend_after_standstill(stand_still, |()| is_timeout).await;
            assert_eq!(sent, expected);
        }
    }
}
