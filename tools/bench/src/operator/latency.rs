//! How soon a status shows a change of leadership. Each hand-over has two changes: the release and the acquisition. For each, the time runs
//! from when the Lease's write is sent until a watch shows the status. At the same time, all Leases are renewed.
//!
//! Then [`bare`] takes the place of the operator, and the same is measured again.

use std::{
    collections::HashMap,
    convert::Infallible,
    sync::{
        Arc, Mutex, PoisonError,
        atomic::{AtomicU64, Ordering},
    },
    time::{Duration, Instant},
};

use futures_util::{StreamExt, TryStreamExt, stream};
use kube::{
    Api,
    api::{ListParams, WatchEvent, WatchParams},
};
use leasewarden::{
    InstanceId, LeaseLockService, LockService, StreamName, Ttl,
    crd::{ChangeStreamLeader, ChangeStreamLeaderStatus},
};
use leasewarden_harness::eventually_within;

use super::{
    Error, Options, bare,
    footprint::Footprint,
    stage::{LIMIT, Stage},
};
use crate::{process::Cpu, progress, stats::Summary};

const NAMESPACE: &str = "latency";

pub(crate) struct Truth {
    pub(crate) latency: Summary,
    pub(crate) bare: Summary,
    pub(crate) rate: f64,
    pub(crate) renewals: f64,
    pub(crate) beside: Footprint,
}

/// One half of a hand-over, as the status shows it.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
enum Half {
    Released,
    Acquired,
}

/// Changes that were sent but not seen yet, and the times of those that were seen.
#[derive(Default)]
struct Pending {
    sent: HashMap<(String, Half, i64), Instant>,
    /// Statuses that came before the reply to the write, so their tokens were not known yet.
    seen: HashMap<(String, Half, i64), Instant>,
    seconds: Vec<f64>,
}

impl Pending {
    fn sent(&mut self, what: (String, Half, i64), at: Instant) {
        match self.seen.remove(&what) {
            Some(seen) => self.seconds.push((seen - at).as_secs_f64()),
            None => drop(self.sent.insert(what, at)),
        }
    }

    fn seen(&mut self, what: (String, Half, i64), at: Instant, new: bool) {
        match self.sent.remove(&what) {
            Some(sent) => self.seconds.push((at - sent).as_secs_f64()),
            None if new => drop(self.seen.insert(what, at)),
            None => {}
        }
    }
}

/// A stream, and who leads it with which token.
struct Held {
    stream: StreamName,
    leader: usize,
    token: i64,
}

struct Leaders {
    locks: [(LeaseLockService, InstanceId); 2],
    ttl: Ttl,
}

impl Leaders {
    async fn acquire(&self, leader: usize, stream: &StreamName) -> Result<i64, Error> {
        let (locks, id) = &self.locks[leader];
        let grant = locks.try_acquire(stream, id, self.ttl).await?;
        let token = grant.token.map(leasewarden::FencingToken::get);
        token.ok_or_else(|| Error::Failed(format!("{id} got no token for {stream}")))
    }
}

pub(crate) async fn measure(stage: &Stage, options: &Options) -> Result<Truth, Error> {
    stage.namespace(NAMESPACE).await?;
    let service = |id: &str| {
        let locks = LeaseLockService::builder(stage.plane.kube_config())
            .namespace(NAMESPACE)
            .build()?;
        Ok::<_, Error>((locks, InstanceId::new(id)?))
    };
    let leaders = Arc::new(Leaders {
        locks: [service("a")?, service("b")?],
        ttl: Ttl::new(options.ttl())?,
    });
    let operator = stage.operator(NAMESPACE, &[]);
    progress(&format!("acquiring {} Leases", options.streams));
    let held: Vec<_> = stream::iter(0..options.streams)
        .map(|n| {
            let leaders = Arc::clone(&leaders);
            async move {
                let stream = StreamName::new(format!("stream-{n}"))?;
                let token = leaders.acquire(0, &stream).await?;
                let held = Held {
                    stream,
                    leader: 0,
                    token,
                };
                Ok::<_, Error>(Arc::new(tokio::sync::Mutex::new(held)))
            }
        })
        .buffer_unordered(16)
        .try_collect()
        .await?;

    let renewals = Arc::new(AtomicU64::new(0));
    let renewing = tokio::spawn(renew(
        Arc::clone(&leaders),
        held.clone(),
        options.ttl(),
        Arc::clone(&renewals),
    ));
    let objects = Api::<ChangeStreamLeader>::namespaced(stage.client.clone(), NAMESPACE);
    eventually_within(LIMIT, "every leader is shown", async || {
        let Ok(all) = objects.list(&ListParams::default()).await else {
            return false;
        };
        let shown = |o: &ChangeStreamLeader| o.status.as_ref().is_some_and(|s| s.holder_identity.is_some());
        all.items.iter().filter(|o| shown(o)).count() == options.streams
    })
    .await;

    let cpu = Cpu::start(operator.id())?;
    let (before, begun) = (renewals.load(Ordering::SeqCst), Instant::now());
    let latency = time_changes(&objects, &leaders, &held, options).await?;
    let (renewed, window) = (renewals.load(Ordering::SeqCst) - before, begun.elapsed());
    let beside = Footprint::new(operator.id(), &cpu, options.streams)?;
    drop(operator);

    progress("measuring the same with bare writes and watches");
    let mut relay = tokio::spawn(bare::start(&stage.client, NAMESPACE).await?);
    let bare = tokio::select! {
        bare = time_changes(&objects, &leaders, &held, options) => bare?,
        ended = &mut relay => return Err(Error::Failed(format!("the bare writes have ended: {ended:?}"))),
    };
    relay.abort();
    renewing.abort();
    #[allow(clippy::cast_precision_loss)]
    Ok(Truth {
        rate: latency.n as f64 / options.window().as_secs_f64(),
        renewals: renewed as f64 / window.as_secs_f64(),
        latency,
        bare,
        beside,
    })
}

/// Hands Leases over for one window, and waits until the statuses show each change.
async fn time_changes(
    objects: &Api<ChangeStreamLeader>,
    leaders: &Arc<Leaders>,
    held: &[Arc<tokio::sync::Mutex<Held>>],
    options: &Options,
) -> Result<Summary, Error> {
    let pending = Arc::<Mutex<Pending>>::default();
    let watching = tokio::spawn(watch(objects.clone(), Arc::clone(&pending)));
    tokio::time::sleep(Duration::from_secs(2)).await;
    progress(&format!(
        "changing the leader {} times per second, for {} s",
        options.transitions, options.seconds
    ));
    let begun = Instant::now();
    let between = Duration::from_secs(1) / options.transitions;
    let mut ticks = tokio::time::interval(between * 2);
    let mut handovers = tokio::task::JoinSet::new();
    let mut transitions = 0;
    for held in held.iter().cycle() {
        ticks.tick().await;
        if begun.elapsed() >= options.window() {
            break;
        }
        let (held, leaders, pending) = (Arc::clone(held), Arc::clone(leaders), Arc::clone(&pending));
        handovers.spawn(async move { hand_over(&leaders, &held, between, &pending).await });
        transitions += 2;
    }
    while let Some(done) = handovers.join_next().await {
        done.map_err(|e| Error::Failed(e.to_string()))??;
    }
    eventually_within(LIMIT, "every change is shown", async || {
        let missing: Vec<_> = lock(&pending).sent.keys().cloned().collect();
        if missing.is_empty() { Ok(()) } else { Err(missing) }
    })
    .await;
    watching.abort();

    let seconds = std::mem::take(&mut lock(&pending).seconds);
    if seconds.len() < transitions {
        return Err(Error::Failed(format!(
            "of {transitions} changes of leadership, only {} were timed",
            seconds.len()
        )));
    }
    Summary::of(seconds).ok_or_else(|| Error::Failed("no samples".to_owned()))
}

fn lock(pending: &Mutex<Pending>) -> std::sync::MutexGuard<'_, Pending> {
    pending.lock().unwrap_or_else(PoisonError::into_inner)
}

/// Two transitions: the leader releases, and a moment later the other one acquires.
async fn hand_over(
    leaders: &Leaders,
    held: &tokio::sync::Mutex<Held>,
    pause: Duration,
    pending: &Mutex<Pending>,
) -> Result<(), Error> {
    let mut held = held.lock().await;
    let name = held.stream.to_string();
    let sent = Instant::now();
    lock(pending).sent((name.clone(), Half::Released, held.token), sent);
    let (locks, id) = &leaders.locks[held.leader];
    locks.release(&held.stream, id).await?;
    tokio::time::sleep_until((sent + pause).into()).await;
    held.leader = 1 - held.leader;
    let sent = Instant::now();
    held.token = leaders.acquire(held.leader, &held.stream).await?;
    lock(pending).sent((name, Half::Acquired, held.token), sent);
    Ok(())
}

/// Renews each Lease three times per TTL, evenly spread.
async fn renew(
    leaders: Arc<Leaders>,
    all: Vec<Arc<tokio::sync::Mutex<Held>>>,
    ttl: Duration,
    renewals: Arc<AtomicU64>,
) {
    let pause = ttl / 3 / u32::try_from(all.len()).unwrap_or(u32::MAX);
    let mut ticks = tokio::time::interval(pause);
    for held in all.iter().cycle() {
        ticks.tick().await;
        let (held, leaders, renewals) = (Arc::clone(held), Arc::clone(&leaders), Arc::clone(&renewals));
        tokio::spawn(async move {
            // A Lease that is being handed over needs no renewal.
            let Ok(held) = held.try_lock() else { return };
            let (locks, id) = &leaders.locks[held.leader];
            if locks.renew(&held.stream, id, leaders.ttl).await.is_ok() {
                renewals.fetch_add(1, Ordering::SeqCst);
            }
        });
    }
}

/// Notes when each status arrives.
async fn watch(objects: Api<ChangeStreamLeader>, pending: Arc<Mutex<Pending>>) {
    let follow = async {
        let listed = objects.list(&ListParams::default()).await?;
        let mut version = listed.metadata.resource_version.unwrap_or_default();
        let seconds = u32::try_from(LIMIT.as_secs()).unwrap_or(290).min(290);
        let params = WatchParams::default().timeout(seconds);
        // The API server closes a watch that falls behind in a burst of writes.
        loop {
            let mut events = objects.watch(&params, &version).await?.boxed();
            while let Some(event) = events.try_next().await? {
                match event {
                    WatchEvent::Modified(object) => {
                        version = object.metadata.resource_version.unwrap_or_default();
                        let status = object.status.unwrap_or_default();
                        take(&pending, &object.spec.stream_name, &status, Instant::now());
                    }
                    WatchEvent::Error(status) => return Err(kube::Error::Api(status)),
                    _ => {}
                }
            }
            progress("the API server has closed the watch of the statuses. Resuming it");
        }
    };
    let Err(error): kube::Result<Infallible> = follow.await;
    progress(&format!("the watch of the statuses ended: {error}"));
}

fn take(pending: &Mutex<Pending>, stream: &str, status: &ChangeStreamLeaderStatus, at: Instant) {
    let mut pending = lock(pending);
    // The next change may have happened before this one was shown. Then the history has both.
    for past in &status.history {
        let Some(token) = past.fencing_token else { continue };
        pending.seen((stream.to_owned(), Half::Released, token), at, false);
        pending.seen((stream.to_owned(), Half::Acquired, token), at, false);
    }
    if let Some(token) = status.fencing_token {
        pending.seen((stream.to_owned(), Half::Acquired, token), at, true);
    }
}
