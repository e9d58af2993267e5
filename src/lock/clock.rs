//! Clocks.
//!
//! Deadlines are [`Moment`]s of a clock that also counts while the machine is suspended (`CLOCK_BOOTTIME` on Linux). With
//! `std::time::Instant`, a laptop that slept for an hour would believe that its lock is one second old. The wall clock is written
//! into the records of locks, for people to read. A lock on Kubernetes also uses it as a second witness that the lock has expired. A wrong
//! wall clock can delay a takeover, but it never causes one.

use std::{
    fmt,
    time::{Duration, SystemTime},
};

use async_trait::async_trait;
use tokio::{runtime::Handle, sync::watch, time::Instant};

use crate::support::runtime::{paused, runtime};

/// A reading of a [`Clock`]: the time since the clock's origin, which on Linux is the start of the machine. Do not compare readings of
/// different clocks or machines.
///
/// This is not a `std::time::Instant`, because that stands still while the machine is suspended.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Moment(Duration);

impl Moment {
    pub(crate) const ORIGIN: Moment = Moment(Duration::ZERO);
    /// A moment that never comes.
    pub const NEVER: Moment = Moment(Duration::MAX);

    /// Creates a moment from the time since the origin.
    pub const fn from_origin(since: Duration) -> Self {
        Self(since)
    }

    /// The time since the origin.
    pub const fn since_origin(self) -> Duration {
        self.0
    }

    /// The time since `earlier`, or zero if `earlier` is later.
    #[must_use]
    pub fn since(self, earlier: Moment) -> Duration {
        self.0.saturating_sub(earlier.0)
    }
}

impl std::ops::Add<Duration> for Moment {
    type Output = Moment;
    /// Saturates at [`Moment::NEVER`].
    fn add(self, by: Duration) -> Moment {
        Moment(self.0.saturating_add(by))
    }
}

impl fmt::Debug for Moment {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if *self == Moment::NEVER {
            f.write_str("never")
        } else {
            write!(f, "+{:?}", self.0)
        }
    }
}

/// The source of time for locks: [`SystemClock`], or [`TokioClock`] or [`ManualClock`] in tests.
#[async_trait]
pub trait Clock: Send + Sync + fmt::Debug {
    /// The time on a clock that never goes back and also counts while the machine is suspended.
    fn now(&self) -> Moment;

    /// The wall clock. It may jump. If it is wrong, the takeover of an expired lock may be delayed.
    fn wall(&self) -> SystemTime;

    /// The runtime that acquires and renews this clock's locks. The default is a thread of this library, which your work cannot block.
    fn runtime(&self) -> Handle {
        runtime().handle().clone()
    }

    /// Sleeps until `at`. Cancellation safe.
    async fn sleep_until(&self, at: Moment) {
        if at == Moment::NEVER {
            std::future::pending::<()>().await;
        }
        loop {
            let left = at.since(self.now());
            if left.is_zero() {
                return;
            }
            // Timers stop while the machine is suspended, so check the clock every second.
            tokio::time::sleep(left.min(Duration::from_secs(1))).await;
        }
    }
}

/// The clocks of this machine. Most lock services use it.
#[derive(Debug, Clone, Copy, Default)]
pub struct SystemClock;

impl Clock for SystemClock {
    #[cfg(any(target_os = "linux", target_os = "android"))]
    fn now(&self) -> Moment {
        from_timespec(rustix::time::clock_gettime(rustix::time::ClockId::Boottime))
    }

    // On Apple systems, CLOCK_MONOTONIC keeps counting during sleep. On other Unix systems, there is nothing better.
    #[cfg(all(unix, not(any(target_os = "linux", target_os = "android"))))]
    fn now(&self) -> Moment {
        from_timespec(rustix::time::clock_gettime(rustix::time::ClockId::Monotonic))
    }

    // On Windows, `Instant` is QueryPerformanceCounter, which keeps counting during sleep.
    #[cfg(not(unix))]
    fn now(&self) -> Moment {
        static ORIGIN: std::sync::OnceLock<std::time::Instant> = std::sync::OnceLock::new();
        Moment(ORIGIN.get_or_init(std::time::Instant::now).elapsed())
    }

    fn wall(&self) -> SystemTime {
        SystemTime::now()
    }
}

#[cfg(unix)]
fn from_timespec(t: rustix::time::Timespec) -> Moment {
    // Time since boot is never negative, and nanoseconds are below 10^9.
    Moment(Duration::try_from(t).unwrap_or_default())
}

/// Clocks for tests begin here, so that a test can name earlier moments.
const START: Moment = Moment(Duration::from_secs(3600));

/// A clock for tests that follows Tokio's time. Its locks are renewed on the runtime of the test. So with
/// `#[tokio::test(start_paused = true)]`, an hour of leading takes milliseconds.
///
/// [`InMemoryLockService::new`](super::InMemoryLockService::new) uses it if time is paused. Return it from the
/// [`clock`](super::LockService::clock) of your own mock. **Do not use it in production**: work that blocks the runtime would stop
/// the renewals.
#[derive(Debug, Clone)]
pub struct TokioClock {
    runtime: Handle,
    start: Instant,
    wall: SystemTime,
}

impl TokioClock {
    /// Creates a clock of the current runtime. Its wall clock starts at the machine's time.
    ///
    /// # Panics
    /// Outside a Tokio runtime.
    #[allow(clippy::new_without_default, reason = "it depends on where it is called")]
    pub fn new() -> Self {
        Self {
            runtime: Handle::current(),
            start: Instant::now(),
            wall: SystemTime::now(),
        }
    }

    fn elapsed(&self) -> Duration {
        // Enter the runtime first. Otherwise, a call from another thread would read the machine's time instead of the paused time.
        let _inside = self.runtime.enter();
        self.start.elapsed()
    }
}

#[async_trait]
impl Clock for TokioClock {
    fn now(&self) -> Moment {
        START + self.elapsed()
    }

    fn wall(&self) -> SystemTime {
        self.wall + self.elapsed()
    }

    fn runtime(&self) -> Handle {
        self.runtime.clone()
    }

    async fn sleep_until(&self, at: Moment) {
        if at == Moment::NEVER {
            std::future::pending::<()>().await;
        }
        while self.now() < at {
            tokio::time::sleep(at.since(self.now())).await;
        }
    }
}

/// A clock for tests. It stands still until you [`advance`](Self::advance) it, which also wakes everything that sleeps on it.
/// Clones show the same time.
///
/// ```
/// # use leasewarden::{LeaderElector, Ttl, lock::{InMemoryLockService, ManualClock}};
/// # #[tokio::main(flavor = "current_thread")]
/// # async fn main() -> Result<(), Box<dyn std::error::Error>> {
/// let clock = ManualClock::new();
/// let locks = InMemoryLockService::with_clock(clock.clone());
/// let leadership = LeaderElector::new(locks.clone()).lead("orders").await?;
///
/// locks.fail_requests(true); // so the lock cannot be renewed
/// clock.advance(Ttl::DEFAULT.as_duration());
///
/// assert!(!leadership.is_valid());
/// # Ok(()) }
/// ```
#[derive(Debug, Clone)]
pub struct ManualClock(watch::Sender<(Moment, SystemTime)>, Option<Handle>);

impl ManualClock {
    /// Creates a clock that shows one hour after its origin. Its wall clock starts at the machine's time.
    pub fn new() -> Self {
        Self(watch::Sender::new((START, SystemTime::now())), paused())
    }

    /// Moves the clock and its wall clock forward.
    pub fn advance(&self, by: Duration) {
        self.0.send_modify(|(now, wall)| {
            *now = *now + by;
            *wall += by;
        });
    }

    /// Sets the wall clock, as an administrator or NTP does.
    pub fn set_wall(&self, wall: SystemTime) {
        self.0.send_modify(|time| time.1 = wall);
    }
}

impl Default for ManualClock {
    fn default() -> Self {
        Self::new()
    }
}

#[async_trait]
impl Clock for ManualClock {
    fn now(&self) -> Moment {
        self.0.borrow().0
    }

    fn wall(&self) -> SystemTime {
        self.0.borrow().1
    }

    fn runtime(&self) -> Handle {
        self.1.clone().unwrap_or_else(|| SystemClock.runtime())
    }

    async fn sleep_until(&self, at: Moment) {
        // The sender lives as long as this clock.
        let _ = self.0.subscribe().wait_for(|(now, _)| *now >= at).await;
    }
}

/// A random duration below `range`, so that many processes or streams do not act at the same time.
pub(crate) fn random_below(range: Duration) -> Duration {
    range.mul_f64(fastrand::f64())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_machine_clock_goes_forward() {
        let clock = SystemClock;
        let (a, b) = (clock.now(), clock.now());
        assert!(b >= a && a > Moment::ORIGIN);
    }

    #[tokio::test]
    async fn a_manual_clock_wakes_its_sleepers() {
        let clock = ManualClock::new();
        let at = clock.now() + Duration::from_secs(15);
        let sleeper = clock.sleep_until(at);
        let time = async {
            clock.advance(Duration::from_secs(14));
            tokio::task::yield_now().await;
            clock.advance(Duration::from_secs(1));
        };
        tokio::join!(sleeper, time);
        assert_eq!(clock.now(), at);
    }

    #[test]
    fn moments_saturate_instead_of_overflowing() {
        assert_eq!(Moment::NEVER + Duration::from_secs(1), Moment::NEVER);
        assert_eq!(Moment::ORIGIN.since(Moment::NEVER), Duration::ZERO);
    }
}
