//! A store on Tokio's paused time, for tests of durations that must not depend on the machine.

use std::{
    cell::Cell,
    collections::HashMap,
    future::pending,
    sync::{Arc, Mutex, MutexGuard},
    time::Duration,
};

use async_trait::async_trait;
use tokio::time::{Instant, sleep, sleep_until, timeout};

use super::Role;
use crate::{
    DeploymentMode, Grant, InstanceId, LeaderElectionCoordinator, LeaderElector, Leadership, LockError,
    LockService, LockState, StreamName, Ttl,
    lock::{Clock, InMemoryLockService, LockRequest, Moment, Operation, Outcome, TokioClock, WorkReport},
    support::mutex::lock,
};

thread_local! {
    static IS_SEEDED: Cell<bool> = const { Cell::new(false) };
}

/// Seeds the jitter of renewals and backoffs. Use this instead of `fastrand::seed`, whose seed the first [`Store`] would replace.
///
/// All jitter comes from fastrand's thread-local generator, and on paused time, the election runs on the test's thread. Instance ids,
/// the order of hash maps and the branch order of an unbiased `select!` stay random.
pub(crate) fn seed_jitter(seed: u64) {
    fastrand::seed(seed);
    IS_SEEDED.set(true);
}

/// Seeds only once per test, so that a test which creates stores in a loop gets different jitter in each round.
fn ensure_seeded() {
    if !IS_SEEDED.get() {
        seed_jitter(1);
    }
}

/// In-memory locks with seeded jitter, for tests on paused time that do not use a [`Store`].
pub(crate) fn seeded_locks() -> InMemoryLockService {
    ensure_seeded();
    InMemoryLockService::new()
}

pub(crate) fn secs(seconds: f64) -> Duration {
    Duration::from_secs_f64(seconds)
}

#[track_caller]
pub(crate) fn assert_took(since: Instant, seconds: f64) {
    let took = since.elapsed();
    assert!((secs(seconds)..secs(seconds + 0.1)).contains(&took), "{took:?}");
}

impl LeaderElectionCoordinator {
    pub(crate) fn register_and_start<F>(
        &self,
        stream: &str,
        work: impl Fn(Leadership) -> F + Send + Sync + 'static,
    ) where
        F: Future<Output = ()> + Send + 'static,
    {
        self.register(stream, DeploymentMode::SingleLeader, work).unwrap();
        self.start_all().unwrap();
    }

    pub(crate) async fn becomes(&self, stream: &str, role: Role) {
        let mut status = self.watch(stream).unwrap();
        let seen = timeout(secs(600.0), status.wait_for(|status| status.role == role)).await;
        seen.unwrap().unwrap();
    }
}

/// How the store treats a request during an outage.
#[derive(Debug, Clone, Copy)]
pub(crate) enum Outage {
    Fails,
    /// The request is answered when the outage ends.
    Waits,
    /// The request is never answered.
    Vanishes,
    /// The request fails with `ActionRequired`.
    Refuses,
}

impl Outage {
    pub(crate) const ALL: [Self; 3] = [Self::Fails, Self::Waits, Self::Vanishes];
}

pub(crate) struct Store {
    clock: TokioClock,
    state: Mutex<State>,
    queue: tokio::sync::Mutex<()>,
}

#[derive(Default)]
pub(crate) struct State {
    /// How long each request takes, however many there are.
    pub(crate) latency: Duration,
    /// How long each request keeps all others waiting.
    pub(crate) service_time: Duration,
    /// An outage that begins at the worst moment, which is with the next request.
    pub(crate) next_outage: Option<(Outage, Duration)>,
    pub(crate) reads_hang: bool,
    pub(crate) requests: u32,
    /// The reports of the requests that have succeeded.
    pub(crate) reports: Vec<(Operation, WorkReport)>,
    /// The grace period of each request, and whether it has asked for crash takeover.
    pub(crate) hints: Vec<(Operation, Duration, bool)>,
    /// The end of the latest grant.
    pub(crate) valid_until: Option<Moment>,
    outage: Option<(Outage, Instant)>,
    /// When each unconfirmed renewal was first sent. As on Leases, its grant counts from then.
    unconfirmed: HashMap<InstanceId, Moment>,
    /// One service for each stream, because a change wakes everything that waits on a service.
    locks: HashMap<StreamName, InMemoryLockService>,
}

impl Store {
    pub(crate) fn new() -> Arc<Self> {
        ensure_seeded();
        Arc::new(Self {
            clock: TokioClock::new(),
            state: Mutex::default(),
            queue: tokio::sync::Mutex::default(),
        })
    }

    pub(crate) fn elector(self: &Arc<Self>, ttl: u64) -> LeaderElector {
        LeaderElector::new(Arc::clone(self)).ttl(Ttl::from_secs(ttl).unwrap())
    }

    pub(crate) fn state(&self) -> MutexGuard<'_, State> {
        lock(&self.state)
    }

    pub(crate) fn locks(&self, stream: &StreamName) -> InMemoryLockService {
        let new = || InMemoryLockService::with_clock(self.clock.clone());
        self.state()
            .locks
            .entry(stream.clone())
            .or_insert_with(new)
            .clone()
    }

    pub(crate) fn last(&self, operation: Operation) -> WorkReport {
        let state = self.state();
        state
            .reports
            .iter()
            .rfind(|(sent, _)| *sent == operation)
            .unwrap()
            .1
            .clone()
    }

    pub(crate) fn has_got(&self, operation: Operation) -> bool {
        self.state().hints.iter().any(|(sent, ..)| *sent == operation)
    }

    /// The outcome and the failure of the last release.
    pub(crate) fn end(&self) -> (Option<Outcome>, Option<String>) {
        let report = self.last(Operation::Release);
        (report.outcome, report.problem.map(String::from))
    }

    /// Begins an outage with the next request, and ends the present one.
    pub(crate) fn fail(&self, outage: Outage, seconds: f64) {
        self.state().next_outage = Some((outage, secs(seconds)));
    }

    async fn request(&self) -> Result<(), LockError> {
        let (outage, latency, service_time) = {
            let mut state = self.state();
            state.requests += 1;
            if let Some((outage, length)) = state.next_outage.take() {
                state.outage = Some((outage, Instant::now() + length));
            }
            (state.outage, state.latency, state.service_time)
        };
        match outage.filter(|(_, end)| Instant::now() < *end) {
            Some((Outage::Fails, _)) => return Err(LockError::Unknown("503".to_owned())),
            Some((Outage::Refuses, _)) => return Err(LockError::ActionRequired("refused".to_owned())),
            Some((Outage::Waits, end)) => sleep_until(end).await,
            Some((Outage::Vanishes, _)) => pending().await,
            None => {}
        }
        sleep(latency).await;
        if !service_time.is_zero() {
            let _turn = self.queue.lock().await;
            sleep(service_time).await;
        }
        Ok(())
    }

    fn granted(&self, grant: Grant) -> Grant {
        self.state().valid_until = Some(grant.valid_until);
        grant
    }
}

#[async_trait]
impl LockService for Store {
    async fn lock_request(&self, request: LockRequest<'_>) -> Result<Option<Grant>, LockError> {
        let stream = request.stream;
        let id = request.instance;
        let ttl = request.ttl;
        self.state()
            .hints
            .push((request.operation, request.grace_period, request.crash_takeover));
        let grant = match request.operation {
            Operation::Acquire => Some(self.try_acquire(stream, id, ttl).await?),
            Operation::Renew => Some(self.renew(stream, id, ttl).await?),
            Operation::Release => self.release(stream, id).await.map(|()| None)?,
        };
        self.state()
            .reports
            .extend(request.report.map(|report| (request.operation, report)));
        Ok(grant)
    }

    async fn try_acquire(&self, stream: &StreamName, id: &InstanceId, ttl: Ttl) -> Result<Grant, LockError> {
        let sent = self.clock.now();
        self.request().await?;
        let token = self.locks(stream).try_acquire(stream, id, ttl).await?.token;
        Ok(self.granted(Grant::new(sent, ttl, token)))
    }

    async fn renew(&self, stream: &StreamName, id: &InstanceId, ttl: Ttl) -> Result<Grant, LockError> {
        let sent = *self
            .state()
            .unconfirmed
            .entry(id.clone())
            .or_insert(self.clock.now());
        self.request().await?;
        self.state().unconfirmed.remove(id);
        let token = self.locks(stream).renew(stream, id, ttl).await?.token;
        Ok(self.granted(Grant::new(sent, ttl, token)))
    }

    async fn release(&self, stream: &StreamName, id: &InstanceId) -> Result<(), LockError> {
        self.request().await?;
        self.locks(stream).release(stream, id).await
    }

    async fn record(&self, stream: &StreamName) -> Result<Option<LockState>, LockError> {
        if self.state().reads_hang {
            pending::<()>().await;
        }
        self.locks(stream).record(stream).await
    }

    async fn changed(&self, stream: &StreamName, id: &InstanceId, held: bool) {
        self.locks(stream).changed(stream, id, held).await;
    }

    fn clock(&self) -> &dyn Clock {
        &self.clock
    }
}

/// The faults that a leader must survive.
#[derive(Debug, Clone, Copy)]
pub(crate) enum Fault {
    Outage(Outage, Duration),
    SlowWrites(Duration),
}

impl Fault {
    /// The TTLs and faults that the docs list for `leader`.
    pub(crate) fn documented(leader: &str) -> Vec<(u64, Self)> {
        let page = include_str!("../../docs/choose-a-ttl.md");
        let section = page
            .split("\n## ")
            .find(|text| text.starts_with("Outages"))
            .unwrap();
        let mut faults = Vec::new();
        for row in section
            .lines()
            .filter(|row| row.starts_with('|') && row.contains(leader))
        {
            let figures: Vec<_> = row
                .split([' ', '*'])
                .filter_map(|word| word.parse().ok())
                .map(secs)
                .collect();
            let [ttl, outage, write] = figures[..] else {
                panic!("{row}")
            };
            faults.extend(Outage::ALL.map(|kind| (ttl.as_secs(), Self::Outage(kind, outage))));
            faults.push((ttl.as_secs(), Self::SlowWrites(write)));
        }
        assert_eq!(faults.len(), 20, "five TTLs for {leader}");
        faults
    }

    pub(crate) fn begin(self, store: &Store) {
        let mut state = store.state();
        match self {
            Self::Outage(kind, length) => {
                state.next_outage = Some((kind, length));
                state.latency = secs(0.1);
            }
            Self::SlowWrites(latency) => state.latency = latency,
        }
    }
}
