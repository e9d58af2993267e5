//! The callers of an elector and its clones that wait for the same lock. Only the first asks the store, or each release would cost a
//! request for each of them. The store still decides who gets the lock.

use std::{
    collections::HashMap,
    sync::{Arc, Mutex},
    time::Duration,
};

use tokio::{
    sync::{Mutex as AsyncMutex, OwnedMutexGuard},
    time::{Instant, sleep},
};

use crate::{lock::StreamName, support::mutex::lock};

/// This process learns of its own release first, and could win forever. So after this many wins in a row, over this time, it yields.
const STREAK_WINS: u32 = 4;
const STREAK_TIME: Duration = Duration::from_secs(5);
/// Longer than the backoff of a standby that has lost races for a Lease.
const YIELD: Duration = Duration::from_millis(600);

/// Tokio's mutex serves in the order of arrival. It has a streak if the last caller left it as the winner.
type Queue = Arc<AsyncMutex<Option<Streak>>>;

#[derive(Clone, Copy)]
struct Streak {
    began: Instant,
    wins: u32,
}

#[derive(Default)]
pub(super) struct Queues(Mutex<HashMap<StreamName, Queue>>);

/// One caller. It leaves the queue when it is dropped.
pub(super) struct Waiter<'a> {
    queues: &'a Queues,
    stream: &'a StreamName,
    front: Option<OwnedMutexGuard<Option<Streak>>>,
    streak: Option<Streak>,
}

impl<'a> Waiter<'a> {
    pub(super) fn new(queues: &'a Queues, stream: &'a StreamName) -> Self {
        Self {
            queues,
            stream,
            front: None,
            streak: None,
        }
    }

    /// Call this before each try. Returns whether the caller ahead has just won, so that the lock is known to be held.
    pub(super) async fn reach_front(&mut self) -> bool {
        if self.front.is_none() {
            let queue = Arc::clone(lock(&self.queues.0).entry(self.stream.clone()).or_default());
            self.front = Some(queue.lock_owned().await);
        }
        self.streak = self.front.as_mut().and_then(|front| front.take());
        self.streak.is_some()
    }

    /// Call this when the lock may be free.
    pub(super) async fn yield_after_streak(&mut self) {
        let is_long =
            |streak: &mut Streak| streak.wins >= STREAK_WINS && streak.began.elapsed() >= STREAK_TIME;
        if self.streak.take_if(is_long).is_some() {
            sleep(YIELD).await;
        }
    }

    /// Lets the next caller ask too. While the store fails, each needs an error of its own.
    pub(super) fn step_aside(&mut self) {
        self.front = None;
    }

    pub(super) fn won(&mut self) {
        if let Some(mut front) = self.front.take() {
            let streak = self.streak.unwrap_or(Streak {
                began: Instant::now(),
                wins: 0,
            });
            *front = Some(Streak {
                wins: streak.wins + 1,
                ..streak
            });
        }
    }
}

impl Drop for Waiter<'_> {
    fn drop(&mut self) {
        self.step_aside();
        let mut queues = lock(&self.queues.0);
        if queues
            .get(self.stream)
            .is_some_and(|queue| Arc::strong_count(queue) == 1)
        {
            queues.remove(self.stream);
        }
    }
}

#[cfg(test)]
mod tests {
    use futures_util::future::join_all;
    use tokio::time::timeout;

    use super::*;
    use crate::{
        LockError,
        election::simulation::{Outage, Store, assert_took, secs},
    };

    #[tokio::test(start_paused = true)]
    async fn callers_lead_in_order_with_two_requests_each_and_leave_no_queue() {
        let (store, order) = (Store::new(), Mutex::new(Vec::new()));
        store.state().latency = secs(0.001);
        let elector = store.elector(15);
        join_all((0..25).map(async |number| {
            let leadership = elector.clone().lead("orders").await.unwrap();
            lock(&order).push(number);
            sleep(secs(0.02)).await;
            leadership.release().await;
        }))
        .await;
        assert!(lock(&order).is_sorted() && lock(&elector.queues.0).is_empty());
        assert_eq!(store.state().requests, 50);
    }

    #[tokio::test(start_paused = true)]
    async fn a_try_and_a_limit_do_not_wait_for_the_queue_and_the_first_caller_may_give_up() {
        let elector = Store::new().elector(15);
        let (held, began) = (elector.lead("orders").await.unwrap(), Instant::now());
        let limited = async {
            for wait in [0.0, 2.0] {
                let answer = elector
                    .clone()
                    .wait_at_most(secs(wait), secs(5.0))
                    .lead("orders")
                    .await;
                assert!(matches!(answer, Err(LockError::Held { .. })));
                assert_took(began, wait);
            }
            sleep(secs(2.0)).await;
            held.release().await;
        };
        let (first, second, ()) = tokio::join!(
            timeout(secs(3.0), elector.lead("orders")),
            elector.lead("orders"),
            limited
        );
        assert!(first.is_err() && second.is_ok());
        assert_took(began, 4.0);
    }

    #[tokio::test(start_paused = true)]
    async fn all_callers_learn_of_a_refusal_together() {
        let store = Store::new();
        let elector = store.elector(15);
        store.fail(Outage::Refuses, 600.0);
        let answers = timeout(secs(20.0), join_all((0..5).map(|_| elector.lead("orders")))).await;
        assert!(answers.unwrap().iter().all(Result::is_err));
    }
}
