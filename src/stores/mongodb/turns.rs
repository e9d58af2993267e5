//! Decides when a call may begin, so that none waits in the driver's queue for a connection. That queue fails with many streams:
//!
//! - A request that has timed out stays in it, and the driver removes only one for each new request, and two more each second. So after
//!   many time-outs, all later requests time out too, while the server is idle.
//! - An acquisition would wait behind all standbys for each of its three writes, run out of time before the last one, and begin again.
//!
//! Here, a call waits once, before its time begins to count. Acquisitions get only half of the pool, and renewals overtake them.

use std::{
    pin::pin,
    sync::{
        Arc, Mutex,
        atomic::{AtomicU64, Ordering::Relaxed},
    },
    time::{Duration, Instant},
};

use mongodb::event::cmap::CmapEvent;
use tokio::{
    sync::{OwnedSemaphorePermit, Semaphore},
    time::timeout,
};

use super::{connection::LIMIT, pool::Pool};
use crate::support::{
    mutex::lock,
    runtime::{return_after, runtime},
};

/// After timeouts, only so many acquisitions run at once, for this long. On a busy server, fifty would all run out of time again.
const ACQUISITIONS_MIN: u16 = 5;
const BACKOFF: Duration = Duration::from_secs(30);

pub(super) type Turn = OwnedSemaphorePermit;

pub(super) struct Turns {
    calls: Arc<Semaphore>,
    acquisitions: Arc<Semaphore>,
    /// Only one acquisition at a time waits among the other calls, so that renewals also overtake while the pool is small.
    next_acquisition: Semaphore,
    /// How many more turns of acquisitions may be withheld.
    spare: Arc<Semaphore>,
    pool: Mutex<Pool>,
    /// How many calls have succeeded.
    answers: AtomicU64,
}

impl Turns {
    pub(super) fn new(pool_size: u32, max_connecting: u32) -> Self {
        let pool_size = u16::try_from(pool_size).unwrap_or(u16::MAX);
        let pool = Pool::new(pool_size, max_connecting);
        Self {
            calls: Arc::new(Semaphore::new(pool.calls())),
            acquisitions: Arc::new(Semaphore::new((pool_size / 2).max(1).into())),
            next_acquisition: Semaphore::new(1),
            spare: Arc::new(Semaphore::new(
                (pool_size / 2).saturating_sub(ACQUISITIONS_MIN).into(),
            )),
            pool: Mutex::new(pool),
            answers: AtomicU64::new(0),
        }
    }

    pub(super) async fn of_call(&self) -> Option<Turn> {
        self.wait(take(&self.calls)).await
    }

    /// Returns the turn of an acquisition, and that of its call.
    pub(super) async fn of_acquisition(&self) -> Option<(Turn, Turn)> {
        self.wait(async {
            let acquisition = take(&self.acquisitions).await?;
            let _next = self.next_acquisition.acquire().await.ok()?;
            Some((acquisition, take(&self.calls).await?))
        })
        .await
    }

    pub(super) fn are_all_taken(&self) -> bool {
        self.calls.available_permits() == 0 || self.acquisitions.available_permits() == 0
    }

    /// Ends the turn of an acquisition that got no answer.
    pub(super) fn withhold(&self, turn: Turn) {
        if let Ok(spare) = Arc::clone(&self.spare).try_acquire_owned() {
            return_after((spare, turn), BACKOFF);
        }
    }

    /// Waits for as long as the server answers those ahead. `None` if it has answered none within the time limit of a call.
    async fn wait<T>(&self, turn: impl Future<Output = Option<T>>) -> Option<T> {
        let mut turn = pin!(turn);
        loop {
            let answers = self.answers.load(Relaxed);
            match timeout(LIMIT, &mut turn).await {
                Ok(turn) => return turn,
                Err(_) if self.answers.load(Relaxed) == answers => return None,
                Err(_) => {}
            }
        }
    }

    pub(super) fn count_answer(&self) {
        self.answers.fetch_add(1, Relaxed);
    }

    /// Keeps as many turns of calls as the pool allows.
    pub(super) fn observe(&self, event: CmapEvent) {
        let mut pool = lock(&self.pool);
        let before = pool.calls();
        pool.observe(event, Instant::now());
        self.calls.add_permits(pool.calls().saturating_sub(before));
        let surplus = before.saturating_sub(pool.calls());
        // Turns that are in use go when their calls, and those that already wait, have ended.
        for _ in self.calls.forget_permits(surplus)..surplus {
            let calls = Arc::clone(&self.calls);
            runtime().spawn(async move { take(&calls).await.map(Turn::forget) });
        }
    }
}

async fn take(turns: &Arc<Semaphore>) -> Option<Turn> {
    Arc::clone(turns).acquire_owned().await.ok()
}

#[cfg(test)]
mod tests {
    use futures_util::{FutureExt, future::join_all};
    use tokio::time::sleep;

    use super::{super::pool::tests::about, *};

    #[test]
    fn turns_follow_the_open_connections_up_to_the_size_of_the_pool() {
        let turns = Turns::new(5, 50);
        for (connection, free) in [(1, 3), (2, 4), (3, 4)] {
            turns.observe(CmapEvent::ConnectionReady(about(connection)));
            assert_eq!(turns.calls.available_permits(), free);
        }
        // The driver also reports a connection that it has failed to open.
        for (connection, free) in [(1, 4), (2, 3), (4, 3), (3, 2)] {
            turns.observe(CmapEvent::ConnectionClosed(about(connection)));
            assert_eq!(turns.calls.available_permits(), free);
        }
    }

    #[tokio::test(start_paused = true)]
    async fn a_renewal_overtakes_acquisitions_while_the_pool_is_small() {
        let turns = Turns::new(100, 1);
        let _running = turns.of_call().await.unwrap();
        let mut acquisitions = pin!(join_all((0..20).map(|_| turns.of_acquisition())));
        assert!(acquisitions.as_mut().now_or_never().is_none());
        let mut renewal = pin!(turns.of_call());
        assert!(renewal.as_mut().now_or_never().is_none());
        turns.observe(CmapEvent::ConnectionReady(about(1)));
        turns.observe(CmapEvent::ConnectionReady(about(2)));
        assert!(renewal.await.is_some());
    }

    #[tokio::test(start_paused = true)]
    async fn after_timeouts_few_acquisitions_run_at_once_for_a_while() {
        for (pool_size, fewest, usual) in [(100, 5, 50), (1, 1, 1)] {
            let turns = Turns::new(pool_size, 50);
            for _ in 0..100 {
                turns.withhold(turns.of_acquisition().await.unwrap().0);
            }
            assert_eq!(turns.acquisitions.available_permits(), fewest);
            sleep(BACKOFF * 2).await;
            assert_eq!(turns.acquisitions.available_permits(), usual);
        }
    }
}
