//! Keeps the latest version of each Lease and `ChangeStreamLeader` in a store, and says what to reconcile.
//!
//! Both watches run on every replica, so that each can take over at once. Only the replica that writes has a queue.

use std::{
    collections::HashMap,
    convert::Infallible,
    pin::pin,
    sync::{Arc, Mutex},
};

use futures_util::{Stream, StreamExt, stream};
use k8s_openapi::NamespaceResourceScope;
use kube::{
    Api, Resource, ResourceExt,
    runtime::{
        reflector::{
            ObjectRef, Store,
            store::{Writer, store},
        },
        watcher::{Config, Event},
    },
};
use tokio::sync::{
    mpsc::{UnboundedReceiver, UnboundedSender, unbounded_channel},
    watch::Sender,
};

use super::{
    context::Operator,
    metadata::strip,
    names::{SUFFIX, is_discovered},
    overdue,
    pause::Pauses,
    selected_pods::SelectedPods,
};
use crate::{
    crd::{ChangeStreamLeader, ChangeStreamLeaderStatus},
    lease::wire::LOCK_AND_NOTE_SELECTOR,
    program::observe::{
        lease::ObservedLease,
        lease_cache::{LeaseCache, LeaseEvent},
        resource::lease_name_of,
        watch::{Recovery, watch},
    },
    support::mutex::lock,
};

/// A page of a list is in memory as a whole, more than once, and each of its objects may have hundreds of kilobytes.
const PAGE: u32 = 50;

/// The Leases and objects of one namespace, or of all.
pub(crate) struct Scope {
    pub(crate) operator: Arc<Operator>,
    /// `None` for all namespaces.
    pub(crate) namespace: Option<String>,
    pub(crate) leases: LeaseCache,
    pub(crate) objects: Store<ChangeStreamLeader>,
    /// Why crash takeover does not work in a namespace, as the statuses show it.
    pub(crate) refusals: Mutex<HashMap<String, Option<String>>>,
    /// By namespace. Empty if crash takeover has no selector.
    pub(crate) selected_pods: Mutex<HashMap<String, SelectedPods>>,
    pub(crate) pauses: Pauses,
    /// The names of `objects`, by the namespace and the name of their Lease.
    by_lease: Mutex<HashMap<(String, String), Vec<String>>>,
    /// Whether the Leases and the objects have a first list. kube's `wait_until_ready` wakes only the last task that has asked.
    listed: Sender<(bool, bool)>,
    /// `None` while this replica does not write.
    queues: Mutex<Option<(Queue<ObservedLease>, Queue<ChangeStreamLeader>)>>,
}

type Queue<K> = UnboundedSender<ObjectRef<K>>;

/// The stores of a scope, to be filled by its watches.
pub(crate) struct Stores {
    leases: Writer<ObservedLease>,
    objects: Writer<ChangeStreamLeader>,
}

impl Scope {
    pub(crate) fn new(operator: Arc<Operator>, namespace: Option<String>) -> (Self, Stores) {
        let ((leases, leases_writer), (objects, objects_writer)) = (LeaseCache::new(), store());
        let scope = Self {
            operator,
            namespace,
            leases,
            objects,
            refusals: Mutex::default(),
            selected_pods: Mutex::default(),
            pauses: Pauses::default(),
            by_lease: Mutex::default(),
            listed: Sender::default(),
            queues: Mutex::default(),
        };
        let stores = Stores {
            leases: leases_writer,
            objects: objects_writer,
        };
        (scope, stores)
    }

    /// Starts to queue what has to be reconciled. That is everything, at first.
    pub(crate) fn queues(
        &self,
    ) -> (
        impl Stream<Item = Result<ObjectRef<ObservedLease>, Infallible>> + use<>,
        impl Stream<Item = Result<ObjectRef<ChangeStreamLeader>, Infallible>> + use<>,
    ) {
        let ((leases, next_lease), (objects, next_object)) = (unbounded_channel(), unbounded_channel());
        *lock(&self.queues) = Some((leases, objects));
        self.reconcile_all();
        (queue(next_lease), queue(next_object))
    }

    /// Waits until both stores have a first list. Cancellation safe.
    pub(crate) async fn listed(&self) {
        // It cannot fail while `self` has the sender.
        let _ = self
            .listed
            .subscribe()
            .wait_for(|listed| *listed == (true, true))
            .await;
    }

    pub(crate) fn is_listed(&self) -> bool {
        *self.listed.borrow() == (true, true)
    }

    /// Whether this replica writes the statuses.
    pub(crate) fn is_writing(&self) -> bool {
        lock(&self.queues)
            .as_ref()
            .is_some_and(|(leases, _)| !leases.is_closed())
    }

    /// The objects that are about this Lease. They may expect another stream there.
    pub(crate) fn objects_of(&self, namespace: &str, lease: &str) -> Vec<Arc<ChangeStreamLeader>> {
        let by_lease = lock(&self.by_lease);
        let names = by_lease.get(&(namespace.to_owned(), lease.to_owned()));
        let object = |name: &String| self.objects.get(&ObjectRef::new(name).within(namespace));
        names.into_iter().flatten().filter_map(object).collect()
    }

    /// Lets the budget count the stored status of an object. This undoes a reservation for a status that was not written.
    pub(crate) fn update_budget(&self, key: &ObjectRef<ChangeStreamLeader>) {
        let object = self.objects.get(key);
        let status = object.as_ref().and_then(|object| object.status.as_ref());
        lock(&self.operator.budget).record(key, status);
    }

    /// Updates the index and the budget after this object was added to the store, changed or removed.
    fn index(&self, object: &ChangeStreamLeader) {
        let key = ObjectRef::from_obj(object);
        self.update_budget(&key);
        let lease = (object.namespace().unwrap_or_default(), lease_name_of(object));
        let is_stored = self
            .objects
            .get(&key)
            .is_some_and(|stored| lease_name_of(&stored) == lease.1);
        let mut by_lease = lock(&self.by_lease);
        let mut names = by_lease.remove(&lease).unwrap_or_default();
        names.retain(|name| *name != key.name);
        names.extend(is_stored.then_some(key.name));
        if !names.is_empty() {
            names.shrink_to_fit();
            by_lease.insert(lease, names);
        }
    }

    pub(crate) fn reconcile_lease(&self, lease: ObjectRef<ObservedLease>) {
        if let Some((queue, _)) = &*lock(&self.queues) {
            // The receiver is gone if this replica no longer writes.
            let _ = queue.send(lease);
        }
    }

    pub(crate) fn reconcile_object(&self, object: &ChangeStreamLeader) {
        if let Some((_, queue)) = &*lock(&self.queues) {
            let _ = queue.send(key(object));
        }
    }

    pub(crate) fn reconcile_all(&self) {
        for object in self.objects.state() {
            self.index(&object);
            self.reconcile_object(&object);
        }
        for lease in self.leases.locks.state() {
            self.reconcile_lease(key(&*lease));
        }
    }

    /// The API for objects of type `K` in the namespace of `object`.
    pub(crate) fn api<K>(&self, object: &impl ResourceExt) -> Api<K>
    where
        K: Resource<Scope = NamespaceResourceScope, DynamicType = ()>,
    {
        Api::namespaced(
            self.operator.client.clone(),
            &object.namespace().unwrap_or_default(),
        )
    }

    /// Runs both watches until dropped.
    pub(crate) async fn watch(&self, stores: Stores) {
        tokio::join!(
            self.watch_leases(stores.leases),
            self.watch_objects(stores.objects)
        );
    }

    async fn watch_leases(&self, writer: Writer<ObservedLease>) {
        let config = Config::default().page_size(PAGE).labels(LOCK_AND_NOTE_SELECTOR);
        let mut events = pin!(
            self.leases
                .watch(writer, self.watched(), config, Recovery::Resume)
        );
        while let Some(event) = events.next().await {
            let (lease, is_news) = match event {
                Ok(LeaseEvent::Renewed(lease)) => (lease, false),
                Ok(LeaseEvent::Changed(lease)) => (lease, true),
                Ok(LeaseEvent::Listed) => {
                    self.listed.send_modify(|(leases, _)| *leases = true);
                    self.reconcile_all();
                    continue;
                }
                // It is logged, and the watch tries again.
                Err(_) => continue,
            };
            for object in self.objects_of(lease.namespace.as_deref().unwrap_or_default(), &lease.name) {
                // An object that shows a leader has a timer for its expiry. If it shows none, or an overdue one, a renewal is news.
                let is_late = |status: &ChangeStreamLeaderStatus| {
                    status.holder_identity.is_none() || overdue::is_shown(status)
                };
                if is_news || object.status.as_ref().is_none_or(is_late) {
                    self.reconcile_object(&object);
                }
            }
            if is_news {
                self.reconcile_lease(lease);
            }
        }
    }

    async fn watch_objects(&self, mut store: Writer<ChangeStreamLeader>) {
        let mut events = pin!(watch(
            self.watched(),
            Config::default().page_size(PAGE),
            Recovery::Resume,
            self.objects.clone()
        ));
        while let Some(event) = events.next().await {
            let Ok(event) = event else { continue };
            let event = event.modify(strip);
            let replaced = match &event {
                Event::Apply(object) => Vec::from_iter(self.objects.get(&ObjectRef::from_obj(object))),
                Event::InitDone => self.objects.state(),
                _ => Vec::new(),
            };
            store.apply_watcher_event(&event);
            for object in &replaced {
                self.index(object);
            }
            match &event {
                Event::Apply(object)
                    if replaced
                        .iter()
                        .any(|earlier| is_discovered(earlier) == is_discovered(object)) =>
                {
                    self.reconcile_object(object);
                }
                Event::Apply(object) | Event::Delete(object) => {
                    self.index(object);
                    self.reconcile_related(object);
                }
                Event::InitDone => {
                    self.listed.send_modify(|(_, objects)| *objects = true);
                    self.reconcile_all();
                }
                _ => {}
            }
        }
    }

    /// After an object was created, adopted or deleted, its Lease may need one object more or less. Another Lease may need its name.
    fn reconcile_related(&self, object: &ChangeStreamLeader) {
        let (name, namespace) = (object.name_any(), object.namespace().unwrap_or_default());
        let lease = lease_name_of(object);
        for object in self.objects_of(&namespace, &lease) {
            self.reconcile_object(&object);
        }
        for lease in [lease.as_str(), name.as_str()]
            .into_iter()
            .chain(name.strip_suffix(SUFFIX))
        {
            self.reconcile_lease(ObjectRef::new(lease).within(&namespace));
        }
    }

    /// The API for all objects of type `K` in this scope.
    fn watched<K: Resource<Scope = NamespaceResourceScope, DynamicType = ()>>(&self) -> Api<K> {
        let client = self.operator.client.clone();
        match &self.namespace {
            Some(namespace) => Api::namespaced(client, namespace),
            None => Api::all(client),
        }
    }
}

/// Unlike `ObjectRef::from_obj`, this leaves out the uid and the version. kube keeps two copies of the key for each timer.
fn key<K: Resource<DynamicType = ()>>(object: &K) -> ObjectRef<K> {
    ObjectRef::new(&object.name_any()).within(&object.namespace().unwrap_or_default())
}

/// kube reads a queue to its end before it reconciles anything, and its tables never shrink. With one item at a time, those that need no
/// request are done before the next ones come. After a restart, that is nearly all of them.
fn queue<T>(mut receiver: UnboundedReceiver<T>) -> impl Stream<Item = Result<T, Infallible>> {
    stream::poll_fn(move |context| receiver.poll_recv(context)).then(async |item| {
        tokio::task::yield_now().await;
        Ok(item)
    })
}
