//! The controller: the watches that fill the caches, and the work queues that call the reconcilers.
//!
//! Every replica runs the watches, so that a standby takes over with warm caches. Only the elected replica calls [`Controllers::run`].

use std::{
    collections::{BTreeSet, HashMap},
    pin::pin,
    sync::{Arc, Mutex},
    time::Duration,
};

use futures_util::{StreamExt, future::join_all};
use k8s_openapi::NamespaceResourceScope;
use kube::{
    Api, Resource, ResourceExt,
    runtime::{
        reflector::{
            Store,
            store::{Writer, store},
        },
        watcher::{Config, Event},
    },
};
use tokio::{sync::watch::Sender, task::JoinSet};
use tokio_util::sync::CancellationToken;

use super::{
    cached_object::CachedObject,
    context::Context,
    crash_takeover::{self, Takeovers},
    discovery::SUFFIX,
    limiter::OVERDUE_PER_SECOND,
    opt_in::{self, OptIns},
    pause::{self, Pauses},
    reconcile::{reconcile, reconcile_lease, with_error_policy},
    work_queue::{Key, WorkQueue},
};
use crate::{
    lease::protocol::wire::{Component, LOCK_AND_NOTE_SELECTOR},
    lock::random_below,
    program::{
        observe::{
            foreign::{ELECTION_FIELDS, ELECTION_LABELS},
            lease::ObservedLease,
            lease_cache::{LeaseCache, LeaseEvent},
            observation::Holding,
            state::StreamState,
            watch::{Recovery, watch},
        },
        targets,
    },
    support::{last_logged::LastLogged, mutex::lock},
};

/// Pages are small because a whole page is in memory while it is parsed, and one object may have hundreds of kilobytes.
const PAGE_SIZE: u32 = 50;
/// How many reconciles run at once in the queue of objects, and in that of Leases. One namespace gets at most half of them.
const CONCURRENCY: usize = 100;
/// How long a graceful shutdown waits for the running reconciles.
const DRAIN_TIMEOUT: Duration = Duration::from_secs(10);

/// The operator's controllers: one for each `--namespace`, or one for the cluster.
pub(crate) struct Controllers {
    pub(crate) context: Arc<Context>,
    pub(crate) all: Vec<Arc<Controller>>,
}

impl Controllers {
    /// Spawns the watches into `tasks`.
    pub(crate) fn start(context: Context, tasks: &mut JoinSet<()>) -> Self {
        let context = Arc::new(context);
        // Remove duplicates, because a namespace that is given twice would have each of its metrics twice.
        let namespaces: BTreeSet<_> = match context.args.namespace.as_slice() {
            [] => [None].into(),
            some => some.iter().cloned().map(Some).collect(),
        };
        let start = |namespace| Controller::start(Arc::clone(&context), namespace, tasks);
        let all = namespaces.into_iter().map(start).collect();
        Self { context, all }
    }

    /// Reconciles until `stop` completes, and then waits up to [`DRAIN_TIMEOUT`] for the running reconciles.
    pub(crate) async fn run(&self, stop: impl Future<Output = ()>) {
        let stopping = CancellationToken::new();
        let running = join_all(self.all.iter().map(|controller| controller.run(&stopping)));
        let drain_timeout = async {
            stop.await;
            stopping.cancel();
            tokio::time::sleep(DRAIN_TIMEOUT).await;
        };
        tokio::select! {
            _ = running => {}
            () = drain_timeout => tracing::warn!(target: targets::OPERATOR_RECONCILE, "stopping without waiting any longer for the API server"),
        }
    }

    /// Whether this replica writes the statuses.
    pub(crate) fn are_writing(&self) -> bool {
        self.all
            .iter()
            .any(|controller| controller.object_queue.is_running())
    }
}

/// Watches and reconciles the Leases and objects of one namespace, or of the whole cluster.
pub(crate) struct Controller {
    pub(crate) context: Arc<Context>,
    /// `None` for all namespaces.
    pub(crate) namespace: Option<String>,
    pub(crate) leases: LeaseCache,
    pub(crate) objects: Store<CachedObject>,
    pub(crate) lease_queue: WorkQueue,
    pub(crate) object_queue: WorkQueue,
    pub(crate) pauses: Pauses,
    pub(crate) takeovers: Takeovers,
    pub(crate) opt_ins: OptIns,
    /// When a failed reconcile was last logged.
    pub(crate) error_logged: Mutex<LastLogged>,
    /// An index of `(Lease, object)` pairs. It omits objects that are named after their Lease, which are found by name.
    by_lease: Mutex<BTreeSet<(Key, Key)>>,
    /// Whether the caches of `(Leases, objects)` have their initial list. Before kube 5.3,
    /// `Store::wait_until_ready` wakes only its last caller.
    synced: Sender<(bool, bool)>,
}

impl Controller {
    fn start(context: Arc<Context>, namespace: Option<String>, tasks: &mut JoinSet<()>) -> Arc<Self> {
        let (objects, objects_writer) = store();
        let controller = Arc::new(Self {
            pauses: Pauses::default(),
            takeovers: Takeovers::default(),
            opt_ins: OptIns::default(),
            error_logged: Mutex::default(),
            context,
            namespace,
            leases: LeaseCache::new(),
            objects,
            by_lease: Mutex::default(),
            synced: Sender::default(),
            lease_queue: WorkQueue::default(),
            object_queue: WorkQueue::default(),
        });
        tasks.spawn(Arc::clone(&controller).watch_leases());
        tasks.spawn(Arc::clone(&controller).watch_objects(objects_writer));
        controller
    }

    /// Runs the work queues until `stop` is cancelled, and the running reconciles have finished.
    async fn run(&self, stop: &CancellationToken) {
        // Before the caches have synced, an existing Lease would look deleted.
        let mut synced = self.synced.subscribe();
        tokio::select! {
            _ = synced.wait_for(|synced| *synced == (true, true)) => {}
            () = stop.cancelled() => return,
        }
        let statuses = self.object_queue.run(CONCURRENCY, stop.cancelled(), |key| {
            with_error_policy(self, &self.objects, key, |object| reconcile(self, object))
        });
        let leases = self.lease_queue.run(CONCURRENCY, stop.cancelled(), |key| {
            with_error_policy(self, &self.leases.locks, key, |lease| {
                reconcile_lease(self, lease)
            })
        });
        let pauses = pause::run(self);
        let pods = crash_takeover::watch_listed(self);
        let opt_ins = opt_in::run(self);
        self.enqueue_all();
        tokio::select! {
            _ = async { tokio::join!(statuses, leases) } => {}
            () = pods => {}
            () = opt_ins => {}
            () = pauses => {}
            () = self.enqueue_overdue() => {}
        }
    }

    async fn watch_leases(self: Arc<Self>) {
        let config = Config::default().page_size(PAGE_SIZE);
        let config = if self.context.args.all_leases {
            config.fields(ELECTION_FIELDS).labels(ELECTION_LABELS)
        } else {
            config.labels(LOCK_AND_NOTE_SELECTOR)
        };
        let api = self.watched_api();
        let mut events = pin!(self.leases.watch(api, config, Recovery::Resume));
        while let Some(event) = events.next().await {
            let (lease, has_changed) = match event {
                Ok(LeaseEvent::Renewed(lease)) => (lease, false),
                Ok(LeaseEvent::Changed(lease)) => (lease, true),
                Ok(LeaseEvent::Listed) => {
                    self.synced.send_modify(|(leases, _)| *leases = true);
                    self.enqueue_all();
                    continue;
                }
                // `watch` has logged the error, and retries.
                Err(_) => continue,
            };
            let lease = Key::new(lease.namespace.as_deref(), &lease.name);
            for object in self.objects_of(&lease) {
                // A mere renewal needs a reconcile only if the status shows no leader or an overdue one. Otherwise, the object is
                // already requeued for its next refresh or its expiry.
                if has_changed
                    || object.status.holder_identity.is_none()
                    || object.state == Some(StreamState::Overdue)
                {
                    self.object_queue.add(Key::of(&*object));
                }
            }
            if has_changed {
                self.lease_queue.add(lease);
            }
        }
    }

    async fn watch_objects(self: Arc<Self>, mut store: Writer<CachedObject>) {
        let (api, config) = (self.watched_api(), Config::default().page_size(PAGE_SIZE));
        let mut events = pin!(watch(api, config, Recovery::Resume, self.objects.clone()));
        while let Some(event) = events.next().await {
            let Ok(event) = event else { continue };
            let replaced = match &event {
                Event::Apply(object) => Vec::from_iter(self.object(&Key::of(object))),
                Event::InitDone => self.objects.state(),
                _ => Vec::new(),
            };
            store.apply_watcher_event(&event);
            for object in &replaced {
                self.update_index_and_budget(object);
            }
            let is_new_or_adopted = |object: &CachedObject| {
                replaced
                    .iter()
                    .all(|old| old.is_discovered != object.is_discovered)
            };
            match &event {
                Event::Apply(object) if !is_new_or_adopted(object) => self.object_queue.add(Key::of(object)),
                Event::Apply(object) | Event::Delete(object) => {
                    self.update_index_and_budget(object);
                    self.enqueue_related(object);
                }
                Event::InitDone => {
                    self.synced.send_modify(|(_, objects)| *objects = true);
                    self.enqueue_all();
                }
                _ => {}
            }
        }
    }

    /// Call this after an object was created, adopted or deleted. Discovery may now have to create or delete an object for the
    /// same Lease, or for another Lease that needs this object's name.
    fn enqueue_related(&self, object: &CachedObject) {
        let key = Key::of(object);
        let lease = object.lease();
        self.enqueue_objects_of(&lease);
        let unsuffixed = key.name.strip_suffix(SUFFIX).map(|name| key.sibling(name));
        for lease in [lease, key].into_iter().chain(unsuffixed) {
            self.lease_queue.add(lease);
        }
    }

    pub(crate) fn enqueue_objects_of(&self, lease: &Key) {
        for object in self.objects_of(lease) {
            self.object_queue.add(Key::of(&*object));
        }
    }

    /// Enqueues every object and Lease. Objects whose status shows an outdated leader go first.
    fn enqueue_all(&self) {
        for object in self.objects.state() {
            self.update_index_and_budget(&object);
            let key = Key::of(&*object);
            let shown = &object.status;
            let has_changed = self.lease(&object.lease()).is_some_and(|lease| {
                let is_released = shown.holder_identity.is_some() && lease.lock.holding == Holding::Free;
                is_released || lease.transitions != shown.lease_transitions
            });
            if has_changed {
                self.object_queue.add(key);
            } else {
                self.object_queue.resync(key);
            }
        }
        for lease in self.leases.locks.state() {
            self.lease_queue.resync(Key::of(&*lease));
        }
    }

    /// Enqueues the objects and Leases of one namespace, behind all changes.
    pub(crate) fn enqueue_namespace(&self, namespace: &str) {
        for object in in_namespace(&self.objects, namespace) {
            self.object_queue.resync(Key::of(&*object));
        }
        for lease in in_namespace(&self.leases.locks, namespace) {
            self.lease_queue.resync(Key::of(&*lease));
        }
    }

    /// Enqueues the objects whose leaders have become overdue, because a missed renewal causes no watch event. Runs until dropped.
    ///
    /// One scan of the cache each second is much cheaper than a requeue for each stream, which would reconcile all healthy streams
    /// too. A requeue could also miss an overdue leader, because a renewal may arrive late.
    async fn enqueue_overdue(&self) {
        loop {
            // Sleep for a random time. The controllers share the limit on `Overdue`, and otherwise the same one would always use it up first.
            tokio::time::sleep(Duration::from_millis(500) + random_below(Duration::from_secs(1))).await;
            let now = self.context.connection.now();
            let leases = self.leases.locks.state_filter(|lease| lease.lock.is_overdue(now));
            let unshown = leases
                .iter()
                .flat_map(|lease| self.objects_of(&Key::of(&**lease)))
                .filter(|object| {
                    object.status.holder_identity.is_some() && object.state != Some(StreamState::Overdue)
                });
            // Namespaces take turns, in a random order, so that objects whose writes keep failing cannot starve the others.
            let mut keys: Vec<_> = unshown.map(|object| Key::of(&*object)).collect();
            fastrand::shuffle(&mut keys);
            let mut turns = HashMap::new();
            keys.sort_by_cached_key(|key| {
                let turn = turns.entry(key.namespace.clone()).and_modify(|turn| *turn += 1);
                (*turn.or_insert(0), fastrand::u32(..))
            });
            for key in keys.into_iter().take(OVERDUE_PER_SECOND.into()) {
                self.object_queue.add(key);
            }
        }
    }

    pub(crate) fn has_synced(&self) -> bool {
        *self.synced.borrow() == (true, true)
    }

    pub(crate) fn lease(&self, key: &Key) -> Option<Arc<ObservedLease>> {
        self.leases.locks.get(&key.to_ref())
    }

    /// Why the watch will never report this Lease, if it will not. Pauses and crash takeover act only on cached Leases.
    pub(crate) fn why_unwatched(&self, lease: &ObservedLease) -> Option<&'static str> {
        (lease.component == Component::Foreign && self.lease(&Key::of(lease)).is_none()).then_some(
            "The operator does not watch this Lease. Remove its label app.kubernetes.io/component, or set that to stream-lock.",
        )
    }

    pub(crate) fn object(&self, key: &Key) -> Option<Arc<CachedObject>> {
        self.objects.get(&key.to_ref())
    }

    /// The objects that refer to this Lease, including those whose `streamName` conflicts with the Lease's stream.
    pub(crate) fn objects_of(&self, lease: &Key) -> Vec<Arc<CachedObject>> {
        let by_lease = lock(&self.by_lease);
        let others = by_lease.range((lease.clone(), lease.sibling(""))..);
        let others = others.map_while(|(indexed, object)| (indexed == lease).then_some(object));
        let objects = [lease]
            .into_iter()
            .chain(others)
            .filter_map(|key| self.object(key));
        objects.filter(|object| object.lease() == *lease).collect()
    }

    /// Resets an object's share of the budget to what its cached status needs. After a failed write, this undoes the reservation
    /// for the new status.
    pub(crate) fn update_budget(&self, key: &Key) {
        let object = self.object(key);
        lock(&self.context.limiter).record(key, object.as_ref().map(|object| &object.status));
    }

    /// Updates the index and the budget after this object was added to the store, changed or removed.
    fn update_index_and_budget(&self, object: &CachedObject) {
        let key = Key::of(object);
        let lease = object.lease();
        self.update_budget(&key);
        if key != lease && self.object(&key).is_some_and(|stored| stored.lease() == lease) {
            lock(&self.by_lease).insert((lease, key));
        } else {
            lock(&self.by_lease).remove(&(lease, key));
        }
    }

    /// The API for objects of type `K` in the namespace of `object`.
    pub(crate) fn api<K: Resource<Scope = NamespaceResourceScope, DynamicType = ()>>(
        &self,
        object: &impl ResourceExt,
    ) -> Api<K> {
        let namespace = object.namespace().unwrap_or_default();
        Api::namespaced(self.context.client.clone(), &namespace)
    }

    /// The API for the watched namespace, or for the whole cluster.
    fn watched_api<K: Resource<Scope = NamespaceResourceScope, DynamicType = ()>>(&self) -> Api<K> {
        let client = self.context.client.clone();
        match &self.namespace {
            Some(namespace) => Api::namespaced(client, namespace),
            None => Api::all(client),
        }
    }
}

pub(super) fn in_namespace<K: Resource<DynamicType = ()> + Clone>(
    store: &Store<K>,
    namespace: &str,
) -> Vec<Arc<K>> {
    store.state_filter(|object| object.meta().namespace.as_deref() == Some(namespace))
}
