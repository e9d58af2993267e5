//! Replicas that join, leave and crash, and a log of their work.

use std::{
    collections::HashMap,
    sync::{
        Arc, Mutex, MutexGuard,
        atomic::{AtomicBool, Ordering::Relaxed},
    },
    time::Duration,
};

use async_trait::async_trait;
use tokio::{
    sync::watch,
    time::{Instant, sleep, timeout},
};

use crate::{
    Grant, InstanceId, LeaderElector, LockError, LockService, LockState, StreamName, Ttl,
    election::{
        DeploymentMode, LeaderElectionCoordinator, StopReason,
        simulation::{Store, secs},
    },
    lock::{Backend, Clock, InMemoryLockService, LockRequest, Notes, Operation, StoredNote, WorkRecord},
    support::mutex::lock,
};

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Kind {
    Spreads,
    /// Obeys claims, but writes no note.
    Plain,
    /// Knows nothing of notes, like another tool.
    Foreign,
    /// Spreads, but cannot acquire any lock.
    Deaf,
    /// Spreads, but its work ends at once.
    Failing,
}

#[derive(Clone)]
struct Connection {
    world: Arc<Shared>,
    kind: Kind,
    is_cut: Arc<AtomicBool>,
}

pub(super) struct Shared {
    pub(super) store: Arc<Store>,
    pub(super) notes: InMemoryLockService,
    /// How long a note takes to be read. With `None`, the store notifies of notes at once, as Kubernetes does.
    lag: Option<Duration>,
    changes: watch::Sender<()>,
    log: Mutex<Log>,
    fault: Mutex<Box<Fault>>,
}

/// Gets a replica and a stream, and says after how many seconds that work fails.
type Fault = dyn Fn(&str, &str) -> Option<f64> + Send;

#[derive(Default)]
pub(super) struct Log {
    pub(super) workers: HashMap<String, String>,
    ended: HashMap<String, Instant>,
    pub(super) moves: usize,
    /// How often healthy work was asked to stop.
    pub(super) stops: usize,
    pub(super) longest_gap: Duration,
    pub(super) note_writes: usize,
    overlaps: usize,
}

impl Connection {
    fn check(&self) -> Result<(), LockError> {
        if self.is_cut.load(Relaxed) {
            return Err(LockError::Unknown("no connection".to_owned()));
        }
        Ok(())
    }
}

#[async_trait]
impl LockService for Connection {
    async fn try_acquire(&self, stream: &StreamName, id: &InstanceId, ttl: Ttl) -> Result<Grant, LockError> {
        self.check()?;
        if self.kind == Kind::Deaf {
            return Err(LockError::Unknown("503".to_owned()));
        }
        // Add a random delay, so that the same replica does not win every race.
        sleep(Duration::from_millis(fastrand::u64(0..4))).await;
        self.world.store.try_acquire(stream, id, ttl).await
    }

    async fn renew(&self, stream: &StreamName, id: &InstanceId, ttl: Ttl) -> Result<Grant, LockError> {
        self.check()?;
        self.world.store.renew(stream, id, ttl).await
    }

    async fn release(&self, stream: &StreamName, id: &InstanceId) -> Result<(), LockError> {
        self.check()?;
        self.world.store.release(stream, id).await
    }

    async fn lock_request(&self, request: LockRequest<'_>) -> Result<Option<Grant>, LockError> {
        let (stream, id, ttl) = (request.stream, request.instance, request.ttl);
        match request.operation {
            _ if request.replaces.is_some() => self.world.store.lock_request(request).await,
            Operation::Acquire => self.try_acquire(stream, id, ttl).await.map(Some),
            Operation::Renew => self.renew(stream, id, ttl).await.map(Some),
            Operation::Release => self.release(stream, id).await.map(|()| None),
        }
    }

    async fn record(&self, stream: &StreamName) -> Result<Option<LockState>, LockError> {
        self.world.store.record(stream).await
    }

    async fn changed(&self, stream: &StreamName, id: &InstanceId, held: bool) {
        self.world.store.changed(stream, id, held).await;
    }

    fn clock(&self) -> &dyn Clock {
        self.world.store.clock()
    }

    fn notes(&self) -> Option<Notes> {
        (self.kind != Kind::Foreign).then(|| Notes(Arc::new(self.clone())))
    }
}

#[async_trait]
impl Backend for Connection {
    async fn record_with_work(&self, _: &StreamName) -> Result<Option<(LockState, WorkRecord)>, LockError> {
        Ok(None)
    }

    async fn read_notes(&self, max_age: Duration) -> Result<Vec<StoredNote>, LockError> {
        self.check()?;
        let notes = self.world.notes.read_notes(max_age).await;
        sleep(self.world.lag.unwrap_or_default()).await;
        notes
    }

    async fn read_note_ends(&self, marker: &str) -> Result<Option<Vec<String>>, LockError> {
        if self.world.lag.is_none() {
            return Ok(None);
        }
        let end = |note: &StoredNote| Some(note.text[note.text.find(marker)?..].to_owned());
        let notes = self.read_notes(crate::lock::NOTE_LIFE).await?;
        Ok(Some(notes.iter().filter_map(end).collect()))
    }

    async fn write_note(&self, slot: u32, writer: &str, text: &str) -> Result<bool, LockError> {
        self.check()?;
        sleep(secs(0.003)).await;
        lock(&self.world.log).note_writes += 1;
        let written = self.world.notes.write_note(slot, writer, text).await;
        self.world.changes.send_replace(());
        written
    }

    fn note_changes(&self) -> watch::Receiver<()> {
        match self.world.lag {
            None => self.world.changes.subscribe(),
            Some(_) => self.world.notes.note_changes(),
        }
    }
}

/// Work on a stream, from its beginning until it is dropped.
struct Work(Arc<Shared>, String);

impl Work {
    fn begin(world: Arc<Shared>, stream: String, name: String) -> Self {
        let mut log = lock(&world.log);
        log.moves += 1;
        log.overlaps += usize::from(log.workers.insert(stream.clone(), name).is_some());
        let gap = log.ended.remove(&stream).map(|at| at.elapsed());
        log.longest_gap = log.longest_gap.max(gap.unwrap_or_default());
        drop(log);
        Self(world, stream)
    }
}

impl Drop for Work {
    fn drop(&mut self) {
        let mut log = lock(&self.0.log);
        log.workers.remove(&self.1);
        log.ended.insert(self.1.clone(), Instant::now());
    }
}

pub(super) struct Pod {
    pub(super) name: String,
    pub(super) kind: Kind,
    pub(super) coordinator: LeaderElectionCoordinator,
    is_cut: Arc<AtomicBool>,
}

impl Pod {
    pub(super) async fn leave(self) {
        self.coordinator.shutdown(secs(25.0)).await.unwrap();
    }

    pub(super) fn crash(self) {
        self.is_cut.store(true, Relaxed);
    }
}

pub(super) struct World {
    pub(super) shared: Arc<Shared>,
    pub(super) streams: usize,
    pub(super) pods: Vec<Pod>,
    /// Whether a replica is a host with one process for each stream, as with `run --spread`. Each process is then one of the `pods`.
    pub(super) has_hosts: bool,
    started: usize,
}

impl World {
    pub(super) fn new(streams: usize, lag: Option<Duration>) -> Self {
        let store = Store::new();
        store.state().latency = secs(0.003);
        let shared = Shared {
            notes: store.locks(&StreamName::new("notes").unwrap()),
            store,
            lag,
            changes: watch::Sender::default(),
            log: Mutex::default(),
            fault: Mutex::new(Box::new(|_, _| None)),
        };
        Self {
            shared: Arc::new(shared),
            streams,
            pods: Vec::new(),
            has_hosts: false,
            started: 0,
        }
    }

    fn connect(&self, name: &str, kind: Kind) -> (LeaderElector, Arc<AtomicBool>) {
        let connection = Connection {
            world: Arc::clone(&self.shared),
            kind,
            is_cut: Arc::default(),
        };
        let is_cut = Arc::clone(&connection.is_cut);
        (LeaderElector::new(connection).name(name).unwrap(), is_cut)
    }

    pub(super) fn elector(&self, name: &str, kind: Kind) -> LeaderElector {
        self.connect(name, kind).0
    }

    pub(super) fn join(&mut self, kind: Kind) {
        self.started += 1;
        self.join_as(&format!("pod-{}", self.started), kind, 0..self.streams);
    }

    pub(super) fn join_as(&mut self, name: &str, kind: Kind, streams: impl IntoIterator<Item = usize>) {
        if self.has_hosts {
            for stream in streams {
                self.start(name, kind, [stream]);
            }
        } else {
            self.start(name, kind, streams);
        }
    }

    fn start(&mut self, name: &str, kind: Kind, streams: impl IntoIterator<Item = usize>) {
        let (elector, is_cut) = self.connect(name, kind);
        let coordinator = LeaderElectionCoordinator::new(elector);
        let coordinator = match kind {
            Kind::Plain => coordinator,
            _ if self.has_hosts => coordinator.spread_with_namesakes(),
            _ => coordinator.spread(),
        };
        for stream in streams {
            self.register(&coordinator, name, kind, stream);
        }
        coordinator.start_all().unwrap();
        self.pods.push(Pod {
            name: name.to_owned(),
            kind,
            coordinator,
            is_cut,
        });
    }

    pub(super) fn add_stream(&mut self, name: &str, stream: usize) {
        if self.has_hosts {
            return self.start(name, Kind::Spreads, [stream]);
        }
        let pod = self.pods.iter().find(|pod| pod.name == name).unwrap();
        self.register(&pod.coordinator, name, pod.kind, stream);
        pod.coordinator.start_all().unwrap();
    }

    fn register(&self, coordinator: &LeaderElectionCoordinator, name: &str, kind: Kind, stream: usize) {
        let (world, name) = (Arc::clone(&self.shared), name.to_owned());
        let work = move |leadership: crate::Leadership| {
            let work = Work::begin(Arc::clone(&world), leadership.stream().to_string(), name.clone());
            let lasts = lock(&world.fault)(&name, &work.1).or((kind == Kind::Failing).then_some(0.0));
            async move {
                if let Some(lasts) = lasts {
                    let _ = timeout(secs(lasts), leadership.stop_requested()).await;
                } else {
                    leadership.stop_requested().await;
                    lock(&work.0.log).stops += usize::from(leadership.stop().has(StopReason::Moved));
                }
                drop(work);
            }
        };
        coordinator
            .register(format!("s{stream}"), DeploymentMode::SingleLeader, work)
            .unwrap();
    }

    pub(super) fn take(&mut self, name: &str) -> Vec<Pod> {
        self.pods.extract_if(.., |pod| pod.name == name).collect()
    }

    /// Sets the fault for all work that begins from now on.
    pub(super) fn fail(&self, fault: impl Fn(&str, &str) -> Option<f64> + Send + 'static) {
        *lock(&self.shared.fault) = Box::new(fault);
    }

    /// Starts replicas one after the other, waits until no stream moves, and resets the counters.
    pub(super) async fn running(&mut self, count: usize, kind: Kind) {
        for _ in 0..count {
            self.join(kind);
            self.run(2.0).await;
        }
        self.rest().await;
        self.reset();
    }

    pub(super) fn reset(&self) {
        let mut log = self.log();
        (log.moves, log.stops, log.longest_gap, log.note_writes) = (0, 0, Duration::ZERO, 0);
    }

    pub(super) async fn run(&self, seconds: f64) {
        sleep(secs(seconds)).await;
        assert_eq!(self.log().overlaps, 0);
    }

    /// Runs until nothing has moved for longer than a new replica waits.
    pub(super) async fn rest(&self) {
        for _ in 0..20 {
            let before = self.log().moves;
            self.run(45.0).await;
            if self.log().moves == before {
                return assert_eq!(self.log().workers.len(), self.streams, "all streams are led");
            }
        }
        panic!("streams still move");
    }

    pub(super) fn log(&self) -> MutexGuard<'_, Log> {
        lock(&self.shared.log)
    }

    pub(super) fn leader(&self, stream: &str) -> Option<String> {
        self.log().workers.get(stream).cloned()
    }

    /// The number of streams that each healthy, spreading replica leads.
    pub(super) fn loads(&self) -> Vec<usize> {
        let log = self.log();
        let pods = self.pods.iter().filter(|pod| pod.kind == Kind::Spreads);
        let mut names: Vec<_> = pods.map(|pod| &pod.name).collect();
        names.dedup();
        let load = |name| log.workers.values().filter(|worker| *worker == name).count();
        names.into_iter().map(load).collect()
    }

    pub(super) fn is_even(&self) -> bool {
        let loads = self.loads();
        loads.iter().max().unwrap() - loads.iter().min().unwrap() <= 1
    }
}
