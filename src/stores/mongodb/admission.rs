//! Decides when a call may begin, so that none waits in the driver's queue for a connection. That queue fails with many streams:
//!
//! - A request that has timed out stays in the queue. Before 3.10, the driver removes only one of these for each new request, and two more
//!   each second. So after many timeouts, all later requests time out too, while the server is idle.
//! - An acquisition would wait behind all standbys for each of its three writes, so its lock would expire before it has a token.
//!
//! Here, a call waits only once, before its first timeout starts. Acquisitions get only half of the pool, and renewals overtake them.
//! After a timeout, acquisitions start slowly, as TCP does: on a busy server, fifty would all time out again, and the renewals with them.

use std::{
    iter,
    pin::pin,
    sync::{
        Arc, Mutex,
        atomic::{AtomicU64, Ordering::Relaxed},
    },
    time::Duration,
};

use mongodb::event::cmap::CmapEvent;
use tokio::{
    sync::{OwnedSemaphorePermit, Semaphore},
    time::{Instant, timeout},
};

use super::{connection::LIMIT, pool::Pool};
use crate::support::{mutex::lock, runtime::runtime};

/// A slow start begins with this many acquisitions at once. With one, a single record that hangs would hold up all streams.
const ACQUISITIONS_MIN: usize = 2;
/// A write that takes no longer than this has not waited in a queue that matters.
const QUICK: Duration = Duration::from_secs(1);
/// A slow start ends after this long without a late write.
const SLOW_START_MEMORY: Duration = Duration::from_secs(30);

pub(super) type Permit = OwnedSemaphorePermit;

pub(super) struct Admission {
    calls: Arc<Semaphore>,
    acquisitions: Arc<Semaphore>,
    /// Only one acquisition at a time waits among the other calls, so that renewals also overtake while the pool is small.
    next_acquisition: Semaphore,
    withheld_max: usize,
    slow_start: Mutex<Option<SlowStart>>,
    pool: Mutex<Pool>,
    /// How many requests have succeeded.
    answers: AtomicU64,
}

struct SlowStart {
    /// The permits of acquisitions that nobody may use yet.
    withheld: Vec<Permit>,
    /// The shortest write since the timeout. It tells a server that is slow from one with a queue.
    quickest: Duration,
    ends: Instant,
}

impl Admission {
    pub(super) fn new(pool_size: u32, max_connecting: u32) -> Self {
        let pool_size = u16::try_from(pool_size).unwrap_or(u16::MAX);
        let pool = Pool::new(pool_size, max_connecting);
        Self {
            calls: Arc::new(Semaphore::new(pool.calls())),
            acquisitions: Arc::new(Semaphore::new((pool_size / 2).into())),
            next_acquisition: Semaphore::new(1),
            withheld_max: usize::from(pool_size / 2).saturating_sub(ACQUISITIONS_MIN),
            slow_start: Mutex::new(None),
            pool: Mutex::new(pool),
            answers: AtomicU64::new(0),
        }
    }

    pub(super) async fn admit_call(&self) -> Option<Permit> {
        self.wait(take(&self.calls)).await
    }

    /// Returns the permit of an acquisition, and that of its call.
    pub(super) async fn admit_acquisition(&self) -> Option<(Permit, Permit)> {
        self.wait(async {
            let acquisition = take(&self.acquisitions).await?;
            let _next = self.next_acquisition.acquire().await.ok()?;
            Some((acquisition, take(&self.calls).await?))
        })
        .await
    }

    pub(super) fn is_full(&self) -> bool {
        self.calls.available_permits() == 0 || self.acquisitions.available_permits() == 0
    }

    /// Begins a slow start after an unanswered write. Withholds the `permit` of a failed acquisition, and all that are not in use.
    pub(super) fn start_slowly(&self, permit: Option<Permit>) {
        let mut start = lock(&self.slow_start);
        let mut withheld = start.take().map_or_default(|start| start.withheld);
        let unused = iter::from_fn(|| Arc::clone(&self.acquisitions).try_acquire_owned().ok());
        let room = self.withheld_max - withheld.len();
        withheld.extend(permit.into_iter().chain(unused).take(room));
        *start = Some(SlowStart {
            withheld,
            quickest: Duration::MAX,
            ends: Instant::now() + SLOW_START_MEMORY,
        });
    }

    /// Allows one more acquisition at once, unless this write has waited behind others.
    pub(super) fn count_write(&self, latency: Duration) {
        if let Some(start) = &mut *lock(&self.slow_start) {
            start.quickest = start.quickest.min(latency);
            if latency <= QUICK.max(start.quickest * 3 / 2) {
                start.withheld.pop();
            } else {
                start.ends = Instant::now() + SLOW_START_MEMORY;
            }
        }
    }

    /// Waits for `permit` as long as the server answers other calls. Returns `None` if no request has succeeded for [`LIMIT`].
    async fn wait<T>(&self, permit: impl Future<Output = Option<T>>) -> Option<T> {
        let mut permit = pin!(permit);
        loop {
            lock(&self.slow_start).take_if(|start| start.ends <= Instant::now());
            let answers = self.answers.load(Relaxed);
            match timeout(LIMIT, &mut permit).await {
                Ok(permit) => return permit,
                Err(_) if self.answers.load(Relaxed) == answers => return None,
                Err(_) => {}
            }
        }
    }

    pub(super) fn count_answer(&self) {
        self.answers.fetch_add(1, Relaxed);
    }

    /// Passes a driver event to the [`Pool`], and adjusts the number of call permits to its new limit.
    pub(super) fn observe(&self, event: CmapEvent) {
        let mut pool = lock(&self.pool);
        let before = pool.calls();
        pool.observe(event, Instant::now().into_std());
        self.calls.add_permits(pool.calls().saturating_sub(before));
        let surplus = before.saturating_sub(pool.calls());
        // Permits that are in use are removed when their calls, and those that already wait, have ended.
        for _ in self.calls.forget_permits(surplus)..surplus {
            let calls = Arc::clone(&self.calls);
            runtime().spawn(async move { take(&calls).await.map(Permit::forget) });
        }
    }
}

async fn take(semaphore: &Arc<Semaphore>) -> Option<Permit> {
    Arc::clone(semaphore).acquire_owned().await.ok()
}

#[cfg(test)]
mod tests {
    use futures_util::{FutureExt, future::join_all};
    use tokio::time::sleep;

    use super::{super::pool::tests::about, *};

    #[test]
    fn permits_follow_the_open_connections_up_to_the_size_of_the_pool() {
        let admission = Admission::new(5, 50);
        for (connection, free) in [(1, 3), (2, 4), (3, 4)] {
            admission.observe(CmapEvent::ConnectionReady(about(connection)));
            assert_eq!(admission.calls.available_permits(), free);
        }
        // The driver also reports a connection that it has failed to open.
        for (connection, free) in [(1, 4), (2, 3), (4, 3), (3, 2)] {
            admission.observe(CmapEvent::ConnectionClosed(about(connection)));
            assert_eq!(admission.calls.available_permits(), free);
        }
    }

    #[tokio::test(start_paused = true)]
    async fn a_renewal_overtakes_acquisitions_while_the_pool_is_small() {
        let admission = Admission::new(100, 1);
        let _running = admission.admit_call().await.unwrap();
        let mut acquisitions = pin!(join_all((0..20).map(|_| admission.admit_acquisition())));
        assert!(acquisitions.as_mut().now_or_never().is_none());
        let mut renewal = pin!(admission.admit_call());
        assert!(renewal.as_mut().now_or_never().is_none());
        admission.observe(CmapEvent::ConnectionReady(about(1)));
        admission.observe(CmapEvent::ConnectionReady(about(2)));
        assert!(renewal.await.is_some());
    }

    #[tokio::test(start_paused = true)]
    async fn after_a_timeout_acquisitions_start_slowly_and_stop_growing_in_a_queue() {
        for (pool_size, fewest, grown, usual) in [(100, 2, 5, 50), (3, 1, 1, 1)] {
            let admission = Admission::new(pool_size, 50);
            admission.start_slowly(Some(admission.admit_acquisition().await.unwrap().0));
            assert_eq!(admission.acquisitions.available_permits(), fewest);
            for millis in [2000, 3000, 3100, 100, 1100, 2000] {
                admission.count_write(Duration::from_millis(millis));
            }
            assert_eq!(admission.acquisitions.available_permits(), grown);
            sleep(SLOW_START_MEMORY).await;
            drop(admission.admit_acquisition().await);
            assert_eq!(admission.acquisitions.available_permits(), usual);
        }
    }
}
