//! A FIFO queue for the callers of an elector and its clones that wait for the same lock. Only the first in line asks the store.
//! Otherwise each release would cause one request per caller. The store still decides who gets the lock.

use std::{
    collections::HashMap,
    sync::{Arc, Mutex},
    time::Duration,
};

use tokio::{
    select,
    sync::{Mutex as AsyncMutex, Notify, OwnedMutexGuard},
    time::{Instant, sleep, sleep_until, timeout},
};
use tokio_util::sync::CancellationToken;

use crate::{
    lock::{FencingToken, StreamName},
    support::{mutex::lock, request_log::log_wait},
};

/// This process learns of its own releases first, and could starve other replicas. So it yields once a streak has this many wins
/// and has lasted for [`STREAK_TIME`].
const STREAK_WINS: u32 = 4;
const STREAK_TIME: Duration = Duration::from_secs(10);
/// How long to yield: a little more than the one second at which standbys poll a store without notifications.
pub(super) const YIELD: Duration = Duration::from_millis(1100);
/// If standbys notice a release late, a streak outlasts a gap of this length. Otherwise one caller in a loop would starve them too.
const STREAK_GAP: Duration = Duration::from_millis(20);
/// The streak of such a caller can be short, because it yields only if a standby waits.
const LOOP_WINS: u32 = 2;
const LOOP_TIME: Duration = Duration::from_millis(300);
/// The time for a standby's acquisition, after it has noticed the release.
const ACQUISITION: Duration = Duration::from_millis(100);

#[derive(Clone, Default)]
struct Queue {
    /// The caller that holds this mutex is first in line, as Tokio's mutex is FIFO. The value is `Some` if the previous caller
    /// won the lock.
    front: Arc<AsyncMutex<Option<Streak>>>,
    failure: Arc<Notify>,
}

/// Consecutive wins of the lock by callers in this process.
struct Streak {
    began: Instant,
    first_token: Option<FencingToken>,
    wins: u32,
    /// Cancelled when the previous winner has released the lock. `None` once the next caller has seen the release.
    released: Option<CancellationToken>,
    /// A caller with a short wait cuts the head start short. The next ones then give the rest of it.
    yields_until: Option<Instant>,
}

#[derive(Default)]
pub(super) struct Queues(Mutex<HashMap<StreamName, Queue>>);

/// One caller. It leaves the queue when it is dropped.
pub(super) struct Waiter {
    queues: Arc<Queues>,
    stream: StreamName,
    /// See [`Backend::release_delay`](crate::lock::Backend::release_delay).
    release_delay: Option<Duration>,
    front: Option<OwnedMutexGuard<Option<Streak>>>,
}

impl Waiter {
    pub(super) fn new(queues: &Arc<Queues>, stream: &StreamName, release_delay: Option<Duration>) -> Self {
        Self {
            queues: Arc::clone(queues),
            stream: stream.clone(),
            release_delay,
            front: None,
        }
    }

    fn queue(&self) -> Queue {
        lock(&self.queues.0)
            .entry(self.stream.clone())
            .or_default()
            .clone()
    }

    /// Completes when this caller should ask the store. `changed` completes when the lock may be free. `awaited` reads the
    /// [`awaited_token`](crate::lock::Backend::awaited_token).
    pub(super) async fn wait(
        &mut self,
        has_asked: bool,
        changed: impl Future<Output = ()>,
        awaited: impl Future<Output = Option<FencingToken>>,
    ) {
        let front = if let Some(front) = &mut self.front {
            front
        } else {
            let queue = self.queue();
            if queue.front.try_lock().is_err() {
                log_wait(
                    &self.stream,
                    "another caller in this process is first in line for the lock",
                );
            }
            select! {
                front = queue.front.lock_owned() => self.front.insert(front),
                () = queue.failure.notified() => return,
            }
        };
        let Some(Streak {
            began,
            first_token,
            wins,
            released: Some(released),
            yields_until,
        }) = &mut **front
        else {
            **front = None;
            if has_asked {
                log_wait(&self.stream, "the lock is held");
                changed.await;
            }
            return;
        };
        let alone = self.release_delay.filter(|_| released.is_cancelled());
        let (streak_wins, streak_time, head_start) = match alone {
            Some(delay) => (LOOP_WINS, LOOP_TIME, delay + ACQUISITION),
            None => (STREAK_WINS, STREAK_TIME, YIELD),
        };
        log_wait(&self.stream, "the previous caller in this process has the lock");
        released.run_until_cancelled(changed).await;
        let is_long = *wins >= streak_wins && began.elapsed() >= streak_time;
        // A caller without a queue is often the only one anywhere, and must not pause then.
        if is_long && alone.is_some() && yields_until.is_none() && awaited.await < *first_token {
            **front = None;
            return;
        }
        // `changed` may fire before the previous winner has the reply to its release, so wait briefly for `released`.
        if is_long && timeout(YIELD, released.cancelled()).await.is_ok() {
            log_wait(
                &self.stream,
                "this process has won several times in a row, so other replicas get a head start",
            );
            sleep_until(*yields_until.get_or_insert(Instant::now() + head_start)).await;
            **front = None;
        } else if let Some(streak) = &mut **front {
            streak.released.take_if(|released| released.is_cancelled());
        }
    }

    /// Wakes all queued callers after a failed request. Each then asks the store itself, so that it has an error to return.
    pub(super) fn failed(&self) {
        self.queue().failure.notify_waiters();
    }

    /// Extends the streak, and lets the next caller move to the front.
    pub(super) fn won(mut self, token: Option<FencingToken>, released: &CancellationToken) {
        if let Some(mut front) = self.front.take() {
            let streak = front.get_or_insert(Streak {
                began: Instant::now(),
                first_token: token,
                wins: 0,
                released: None,
                yields_until: None,
            });
            streak.wins += 1;
            streak.released = Some(released.clone());
            if self.release_delay.is_some() {
                let (queue, released) = (self.queue(), released.clone());
                tokio::spawn(async move {
                    released.cancelled().await;
                    sleep(STREAK_GAP).await;
                    // The last one to leave removes the queue, and with it the streak.
                    drop(queue);
                    drop(self);
                });
            }
        }
    }
}

impl Drop for Waiter {
    fn drop(&mut self) {
        self.front = None;
        let mut queues = lock(&self.queues.0);
        if queues
            .get(&self.stream)
            .is_some_and(|queue| Arc::strong_count(&queue.front) == 1)
        {
            queues.remove(&self.stream);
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
        election::{
            Call,
            simulation::{Outage, Store, assert_took, secs},
        },
    };

    #[tokio::test(start_paused = true)]
    async fn callers_lead_in_order_with_two_requests_each_and_leave_no_queue() {
        let store = Store::new();
        let order = Mutex::new(Vec::new());
        store.state().latency = secs(0.001);
        let elector = store.elector(15);
        join_all((0..25).map(async |number| {
            let leadership = elector.clone().lead("orders").await.unwrap();
            lock(&order).push(number);
            sleep(secs(0.02)).await;
            leadership.release().await;
        }))
        .await;
        assert!(lock(&order).is_sorted() && lock(&elector.shared.queues.0).is_empty());
        assert_eq!(store.state().requests, 50);
    }

    #[tokio::test(start_paused = true)]
    async fn a_try_and_a_limit_do_not_wait_for_the_queue_and_the_first_caller_may_give_up() {
        let elector = Store::new().elector(15);
        let held = elector.lead("orders").await.unwrap();
        let began = Instant::now();
        let limited = async {
            for wait in [0.0, 2.0] {
                let answer = elector
                    .lead_with("orders", Call::limited(secs(wait), secs(5.0)))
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
    async fn on_a_store_that_polls_the_next_caller_follows_at_once_except_after_a_streak() {
        for (work, took) in [(0.02, 0.1), (3.3, 16.5 + 1.1)] {
            let queues = Arc::default();
            let stream = StreamName::new("a").unwrap();
            let began = Instant::now();
            let store = AsyncMutex::new(());
            join_all((0..5).map(async |_| {
                let mut waiter = Waiter::new(&queues, &stream, None);
                let released = CancellationToken::new();
                let _held = loop {
                    waiter.wait(false, sleep(secs(1.0)), async { None }).await;
                    sleep(secs(0.001)).await;
                    if let Ok(held) = store.try_lock() {
                        break held;
                    }
                };
                waiter.won(None, &released);
                sleep(secs(work)).await;
                released.cancel();
            }))
            .await;
            assert_took(began, took);
        }
    }

    #[tokio::test(start_paused = true)]
    async fn one_caller_in_a_loop_yields_only_to_a_standby_that_would_never_find_the_lock_free() {
        // The streak's tokens begin at 101.
        for (release_delay, awaited, gap, wait, head_start) in [
            (Some(secs(0.1)), 101, 0.001, 60.0, 0.2),
            (Some(secs(0.1)), 115, 0.001, 60.0, 1.4),
            (Some(secs(0.1)), 100, 0.001, 60.0, 0.0),
            (Some(secs(1.0)), 0, 0.001, 60.0, 0.0),
            (Some(secs(1.0)), 101, 0.001, 60.0, 1.1),
            (Some(secs(1.0)), 101, 0.001, 0.5, 0.5),
            (Some(secs(1.0)), 115, 0.05, 60.0, 0.0),
            (None, 115, 0.001, 60.0, 0.0),
        ] {
            let (queues, stream) = (Arc::default(), StreamName::new("a").unwrap());
            let began = Instant::now();
            for token in 101..=115 {
                let mut waiter = Waiter::new(&queues, &stream, release_delay);
                let awaited = async { FencingToken::new(awaited) };
                let _ = timeout(secs(wait), waiter.wait(false, sleep(secs(1.0)), awaited)).await;
                let released = CancellationToken::new();
                waiter.won(FencingToken::new(token), &released);
                sleep(secs(1.0 - gap)).await;
                released.cancel();
                sleep(secs(gap)).await;
            }
            assert_took(began, 15.0 + head_start);
            sleep(STREAK_GAP * 2).await;
            assert!(lock(&queues.0).is_empty());
        }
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
