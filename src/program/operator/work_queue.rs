//! The work queue. As in client-go, it deduplicates keys, requeues them after a delay or a backoff, and never reconciles a key
//! twice at the same time. Changes have priority over requeues and resyncs.
//!
//! Each running reconcile occupies a slot. A namespace gets another slot only while it occupies fewer than are free. So a
//! namespace with thousands of changes, or with an admission webhook that hangs, does not starve the others. Of 100 slots, three
//! namespaces that hang one after another get 50, 25 and 13.

use std::{
    collections::{BTreeSet, HashMap, HashSet},
    pin::pin,
    sync::{Arc, Mutex},
    time::Duration,
};

use futures_util::{StreamExt, stream::FuturesUnordered};
use kube::{Resource, api::ObjectMeta, runtime::reflector::ObjectRef};
use tokio::{
    sync::mpsc::{UnboundedSender, unbounded_channel},
    time::{Instant, sleep_until},
};

use super::requests::MAX_BACKOFF;
use crate::support::{backoff::backoff, mutex::lock};

/// The backoff after the first failure. After a conflict, the watch normally enqueues the newer version much earlier.
const INITIAL_BACKOFF: Duration = Duration::from_secs(2);
/// The cap on requeue delays. They are derived from TTLs, which may be too long for a timer.
const MAX_REQUEUE_DELAY: Duration = Duration::from_hours(24);

/// Names an object or a Lease.
#[derive(Debug, Clone, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub(crate) struct Key {
    pub(crate) namespace: Arc<str>,
    pub(crate) name: Arc<str>,
}

impl Key {
    pub(crate) fn new(namespace: Option<&str>, name: &str) -> Self {
        Self {
            namespace: namespace.unwrap_or_default().into(),
            name: name.into(),
        }
    }

    pub(crate) fn of(object: &impl Resource) -> Self {
        let ObjectMeta { namespace, name, .. } = object.meta();
        Self::new(namespace.as_deref(), name.as_deref().unwrap_or_default())
    }

    /// Another name in the same namespace.
    pub(crate) fn sibling(&self, name: &str) -> Self {
        Self::new(Some(&self.namespace), name)
    }

    pub(crate) fn to_ref<K: Resource<DynamicType = ()>>(&self) -> ObjectRef<K> {
        ObjectRef::new(&self.name).within(&self.namespace)
    }
}

/// When to reconcile a key again, like kube-runtime's `Action`. A change always triggers a reconcile earlier.
#[derive(Clone, Copy)]
pub(crate) enum Action {
    AwaitChange,
    Requeue(Duration),
    /// Retry with the key's exponential backoff, which any other action resets.
    RequeueWithBackoff,
}

/// A queue of keys to reconcile. Keys are discarded unless [`Self::run`] is active, so a standby accumulates none.
#[derive(Default)]
pub(crate) struct WorkQueue(Mutex<Option<UnboundedSender<Trigger>>>);

enum Trigger {
    Change(Key),
    Resync(Key),
}

impl WorkQueue {
    /// Enqueues a key that has changed, ahead of requeues and resyncs.
    pub(crate) fn add(&self, key: Key) {
        self.send(Trigger::Change(key));
    }

    /// Enqueues a key that has probably not changed, with the low priority of a requeue.
    pub(crate) fn resync(&self, key: Key) {
        self.send(Trigger::Resync(key));
    }

    fn send(&self, added: Trigger) {
        if let Some(sender) = &*lock(&self.0) {
            let _ = sender.send(added);
        }
    }

    pub(crate) fn is_running(&self) -> bool {
        lock(&self.0).as_ref().is_some_and(|sender| !sender.is_closed())
    }

    /// Accepts keys from this call on, even before the future is polled. The future runs `work` for up to `slots` keys at once.
    /// After `stop`, it only finishes the running calls.
    pub(crate) fn run<F: Future<Output = Action>>(
        &self,
        slots: usize,
        stop: impl Future<Output = ()>,
        work: impl Fn(Key) -> F,
    ) -> impl Future<Output = ()> {
        let (sender, mut added) = unbounded_channel();
        *lock(&self.0) = Some(sender);
        async move {
            let mut stop = pin!(stop);
            let mut scheduler = Scheduler::default();
            let mut running = FuturesUnordered::new();
            // Keys start in the order of their due times. Changes are backdated to the time when `run` began, 1 ns apart, so they
            // keep their order and overtake hundreds of refreshes.
            let mut change_due = Instant::now();
            let mut received = None;
            loop {
                // Drain the channel first. Otherwise a change would wait in it behind thousands of resyncs.
                while let Some(key) = received.take().or_else(|| added.try_recv().ok()) {
                    match key {
                        Trigger::Change(key) => {
                            change_due = Instant::now().min(change_due + Duration::from_nanos(1));
                            scheduler.schedule(key, change_due);
                        }
                        Trigger::Resync(key) => scheduler.schedule(key, Instant::now()),
                    }
                }
                let now = Instant::now();
                while let Some(key) = scheduler.start(slots, now) {
                    let work = work(key.clone());
                    running.push(async move { (work.await, key) });
                }
                let next = scheduler.due.first().map(|(at, _)| *at).filter(|at| *at > now);
                tokio::select! {
                    biased;
                    () = &mut stop => break,
                    Some((action, key)) = running.next() => {
                        scheduler.finish(key, action);
                        // After a start, thousands of reconciles finish without I/O. Yield, so that the watches and the probes
                        // can run.
                        tokio::task::yield_now().await;
                    }
                    Some(key) = added.recv() => received = Some(key),
                    () = sleep_until(next.unwrap_or(now)), if next.is_some() => {}
                }
            }
            running.count().await;
        }
    }
}

/// The state of a running queue. It decides which key starts next.
#[derive(Default)]
struct Scheduler {
    /// When each queued key is due. Unless the key is running, it is also in `due` or in `throttled`.
    due_at: HashMap<Key, Instant>,
    due: BTreeSet<(Instant, Key)>,
    /// By namespace, the keys that came due while their namespace occupied its full share of the slots.
    throttled: HashMap<Arc<str>, BTreeSet<(Instant, Key)>>,
    running: HashSet<Key>,
    /// The consecutive failures of each key, for its backoff.
    failures: HashMap<Key, u32>,
}

impl Scheduler {
    /// Queues a key. If it is queued already, the earlier time wins.
    fn schedule(&mut self, key: Key, at: Instant) {
        match self.due_at.get(&key) {
            Some(other) if *other <= at => return,
            Some(other) => {
                let entry = (*other, key.clone());
                self.due.remove(&entry);
                if let Some(throttled) = self.throttled.get_mut(&key.namespace) {
                    throttled.remove(&entry);
                }
            }
            None => {}
        }
        self.due_at.insert(key.clone(), at);
        if !self.running.contains(&key) {
            self.due.insert((at, key));
        }
    }

    /// Takes the key that has been due for the longest time, of those whose namespace may have a slot.
    fn start(&mut self, slots: usize, now: Instant) -> Option<Key> {
        let free = slots - self.running.len();
        while free > 0 && self.due.first()?.0 <= now {
            let (at, key) = self.due.pop_first()?;
            let own = self.running.iter().filter(|own| own.namespace == key.namespace);
            if self.running.len() < free || own.count() < free {
                self.due_at.remove(&key);
                self.running.insert(key.clone());
                return Some(key);
            }
            let throttled = self.throttled.entry(key.namespace.clone()).or_default();
            throttled.insert((at, key));
        }
        None
    }

    fn finish(&mut self, key: Key, action: Action) {
        self.running.remove(&key);
        if let Some((namespace, mut throttled)) = self.throttled.remove_entry(&key.namespace) {
            // Wake two keys for each finished one, so that a namespace can regain slots.
            self.due.extend((0..2).filter_map(|_| throttled.pop_first()));
            if !throttled.is_empty() {
                self.throttled.insert(namespace, throttled);
            }
        }
        let failures = self.failures.remove(&key).unwrap_or(0) + 1;
        let delay = match action {
            Action::AwaitChange => None,
            Action::Requeue(delay) => Some(delay.min(MAX_REQUEUE_DELAY)),
            Action::RequeueWithBackoff => {
                self.failures.insert(key.clone(), failures);
                Some(backoff(INITIAL_BACKOFF, MAX_BACKOFF, failures))
            }
        };
        // A key that was enqueued during its reconcile runs again without the delay.
        let added = self.due_at.remove(&key);
        if let Some(at) = added.or(delay.map(|delay| Instant::now() + delay)) {
            self.schedule(key, at);
        }
    }
}

#[cfg(test)]
mod tests {
    use std::future::pending;

    use tokio::time::sleep;

    use super::*;

    const SECOND: Duration = Duration::from_secs(1);

    /// Enqueues each `namespace/name` at the given second, and stops after a minute. Returns the start time and the key of each
    /// call.
    async fn starts(added: &[(u32, String)], work: impl AsyncFn(&Key) -> Action) -> Vec<(Duration, Key)> {
        let queue = WorkQueue::default();
        let starts = Mutex::new(Vec::new());
        let begun = Instant::now();
        let running = queue.run(100, pending(), async |key: Key| {
            lock(&starts).push((begun.elapsed(), key.clone()));
            work(&key).await
        });
        let adding = async {
            for (second, key) in added {
                sleep_until(begun + SECOND * *second).await;
                let (namespace, name) = key.split_once('/').unwrap();
                queue.add(Key::new(Some(namespace), name));
            }
            sleep_until(begun + SECOND * 60).await;
        };
        tokio::select! {
            biased;
            () = adding => {}
            () = running => {}
        }
        assert!(!queue.is_running());
        starts.into_inner().unwrap()
    }

    #[tokio::test(start_paused = true)]
    async fn a_change_replaces_the_timer_and_waits_for_the_work_on_its_key() {
        let added = [0, 1, 2, 15].map(|second| (second, "shop/orders".to_owned()));
        let work = async |_: &Key| {
            sleep(SECOND * 5).await;
            Action::Requeue(SECOND * 20)
        };
        let starts = starts(&added, work).await;
        assert_eq!(
            starts.iter().map(|(at, _)| at.as_secs()).collect::<Vec<_>>(),
            [0, 5, 15, 40]
        );
    }

    #[tokio::test(start_paused = true)]
    async fn a_change_does_not_wait_for_the_timers_of_other_keys() {
        let mut added: Vec<_> = (0..500).map(|n| (0, format!("shop/{n}"))).collect();
        added.push((31, "shop/changed".to_owned()));
        let begun = Instant::now();
        let timers = SECOND * 30;
        let work = async |_: &Key| {
            if begun.elapsed() < timers {
                return Action::Requeue(timers);
            }
            sleep(SECOND * 2).await;
            Action::AwaitChange
        };
        let starts = starts(&added, work).await;
        let (at, _) = starts.iter().find(|(_, key)| &*key.name == "changed").unwrap();
        assert_eq!((at.as_secs(), starts.len()), (32, 1001));
    }

    #[tokio::test(start_paused = true)]
    async fn a_change_does_not_wait_for_keys_that_are_only_resynced() {
        let queue = WorkQueue::default();
        let order = Mutex::new(Vec::new());
        let running = queue.run(100, sleep(SECOND * 60), async |key: Key| {
            lock(&order).push(key.name.to_string());
            if lock(&order).len() == 10 {
                queue.add(key.sibling("changed"));
            }
            Action::AwaitChange
        });
        let adding = async {
            sleep(SECOND).await;
            (0..1000).for_each(|n| queue.resync(Key::new(Some("shop"), &n.to_string())));
        };
        tokio::join!(running, adding);
        let order = order.into_inner().unwrap();
        let place = order.iter().position(|name| name == "changed").unwrap();
        // Only the keys that already had a slot run before the change.
        assert!(place <= 60 && order.len() == 1001, "{place}");
    }

    #[tokio::test(start_paused = true)]
    async fn work_that_fails_is_retried_more_and_more_rarely() {
        let starts = starts(&[(0, "shop/orders".to_owned())], async |_| {
            Action::RequeueWithBackoff
        })
        .await;
        let pauses = starts.windows(2).map(|pair| pair[1].0.abs_diff(pair[0].0));
        let pauses: Vec<_> = pauses.map(|pause| pause.as_secs()).collect();
        assert!(pauses.len() >= 5, "{pauses:?}");
        for (pause, most) in pauses.iter().zip([2, 4, 8, 16, 16]) {
            assert!((most / 2..=most).contains(pause), "{pauses:?}");
        }
    }

    #[tokio::test(start_paused = true)]
    async fn work_that_hangs_leaves_slots_for_the_next_namespace_and_all_gets_done() {
        let namespaces = ["a", "b", "c"];
        let added = namespaces.map(|namespace| (0..130).map(move |n| (0, format!("{namespace}/{n}"))));
        let work = async |_: &Key| {
            sleep(SECOND * 5).await;
            Action::AwaitChange
        };
        let starts = starts(&added.into_iter().flatten().collect::<Vec<_>>(), work).await;
        let at_once = |own: &str| {
            starts
                .iter()
                .filter(|(at, key)| *at < SECOND && *key.namespace == *own)
                .count()
        };
        assert_eq!((namespaces.map(at_once), starts.len()), ([50, 25, 13], 390));
    }
}
