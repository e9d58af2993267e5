//! Tells a timeout that a standstill of the machine has caused from one that the product has caused, and records each
//! excuse for the summary of `make test`.
//!
//! Use this only for timeouts that no setting can lengthen, such as the 2 s of a request to Redis. After a standstill, all timers that
//! are due fire at once, so they can end a request that has had no time.

use std::{
    cell::RefCell,
    env,
    fs::File,
    io::Write,
    path::PathBuf,
    pin::pin,
    sync::{Arc, Mutex},
    thread,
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

thread_local! {
    /// The file whose lines hack/test.sh counts. Each thread has its own copy, so that the tests below can stay out of that count.
    static EXCUSES: RefCell<Option<PathBuf>> = RefCell::new(env::var_os("LEASEWARDEN_TEST_EXCUSES").map(PathBuf::from));
}

/// A measurement of whether the machine stood still. It comes from [`Standstill::watch`] or [`notice_standstill`].
#[derive(Debug)]
pub struct Standstill(Measurement);

#[derive(Debug)]
enum Measurement {
    Running(Arc<Mutex<Ticks>>),
    Finished { stood_still: bool },
}

impl Standstill {
    /// Measures from now until the value is dropped. Call this before you start the process that may time out.
    pub fn watch() -> Self {
        Self::watch_for(STANDSTILL)
    }

    /// Like [`watch`](Self::watch), if only a standstill of at least this length can cause what the test excuses.
    pub fn watch_for(length: Duration) -> Self {
        let ticks = Arc::new(Mutex::new(Ticks::new(length)));
        let weak = Arc::downgrade(&ticks);
        thread::spawn(move || {
            while let Some(ticks) = weak.upgrade() {
                ticks.lock().unwrap().tick();
                thread::sleep(TICK);
            }
        });
        Self(Measurement::Running(ticks))
    }

    /// Returns whether the machine stood still, and if so, records that the test accepts the weaker result `what`.
    ///
    /// Call this last in a condition, so that only an excuse that the test needs is counted: `is_free || standstill.excuses("…")`.
    #[must_use]
    pub fn excuses(&self, what: &str) -> bool {
        let stood_still = self.has_happened();
        if stood_still {
            record(what);
        }
        stood_still
    }

    /// Returns whether the machine stood still, and records nothing. Use this only to clean up, never to skip a check.
    pub fn has_happened(&self) -> bool {
        match &self.0 {
            // After a standstill, the caller may run before the measuring thread does. So the caller ticks too.
            Measurement::Running(ticks) => ticks.lock().unwrap().tick().is_some(),
            Measurement::Finished { stood_still } => *stood_still,
        }
    }
}

/// Awaits `future`, and also measures whether the machine stood still just before its end.
pub async fn notice_standstill<T>(future: impl Future<Output = T>) -> (T, Standstill) {
    let (value, resumed) = last_standstill(future).await;
    let stood_still = resumed.is_some_and(|at| at.elapsed() < CATCH_UP);
    (value, Standstill(Measurement::Finished { stood_still }))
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
        record("a request timed out, and was sent again");
    }
    request().await
}

/// Awaits `future`, and also returns when the last standstill in that time ended.
async fn last_standstill<T>(future: impl Future<Output = T>) -> (T, Option<Instant>) {
    let mut future = pin!(future);
    let mut ticks = Ticks::new(STANDSTILL);
    loop {
        let result = timeout(TICK, &mut future).await;
        let resumed = ticks.tick();
        if let Ok(value) = result {
            return (value, resumed);
        }
    }
}

/// Finds standstills as long gaps between ticks.
#[derive(Debug)]
struct Ticks {
    shortest: Duration,
    last: Instant,
    resumed: Option<Instant>,
}

impl Ticks {
    fn new(shortest: Duration) -> Self {
        Self {
            shortest,
            last: Instant::now(),
            resumed: None,
        }
    }

    /// Returns when the last standstill ended.
    fn tick(&mut self) -> Option<Instant> {
        let now = Instant::now();
        if now - self.last >= self.shortest {
            self.resumed = Some(now);
        }
        self.last = now;
        self.resumed
    }
}

/// Writes one line with the test's name and `what`, to standard error and to [`EXCUSES`].
fn record(what: &str) {
    let line = format!("EXCUSED {}: {what}\n", crate::command::test_name());
    eprint!("{line}");
    if let Some(path) = EXCUSES.with_borrow(Clone::clone) {
        // The line is a single write, because other tests append at the same time.
        let mut file = File::options().create(true).append(true).open(path).unwrap();
        file.write_all(line.as_bytes()).unwrap();
    }
}

#[cfg(test)]
mod tests {
    use tempfile::NamedTempFile;

    use super::*;

    /// Sends the excuses of this test to a new file.
    fn own_excuses() -> NamedTempFile {
        let file = NamedTempFile::new().unwrap();
        EXCUSES.set(Some(file.path().to_owned()));
        file
    }

    fn text(file: &NamedTempFile) -> String {
        std::fs::read_to_string(file.path()).unwrap()
    }

    #[test]
    fn an_excuse_needs_a_standstill_and_is_recorded_only_when_it_is_used() {
        let file = own_excuses();
        let calm = Standstill(Measurement::Finished { stood_still: false });
        assert!(!calm.excuses("a timeout on a calm machine"));

        let standstill = Standstill::watch();
        let Measurement::Running(ticks) = &standstill.0 else {
            panic!("{standstill:?}");
        };
        // While the test holds this lock, the measuring thread stands still.
        let held = ticks.lock().unwrap();
        thread::sleep(STANDSTILL);
        drop(held);
        assert!(standstill.has_happened());
        assert_eq!(text(&file), "");

        assert!(standstill.excuses("a late reply"));
        let test = "standstill::tests::an_excuse_needs_a_standstill_and_is_recorded_only_when_it_is_used";
        assert_eq!(text(&file), format!("EXCUSED {test}: a late reply\n"));
    }

    #[tokio::test]
    async fn a_standstill_excuses_two_timeouts_and_no_wrong_answer() {
        for (is_timeout, expected) in [(true, 3), (false, 1)] {
            let file = own_excuses();
            let mut sent = 0;
            let stand_still = async || {
                sent += 1;
                thread::sleep(STANDSTILL);
            };
            resend_after_standstill(stand_still, |()| is_timeout).await;
            assert_eq!(sent, expected);
            assert_eq!(text(&file).lines().count(), expected - 1);
        }
    }
}
