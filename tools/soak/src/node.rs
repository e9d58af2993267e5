//! One of the processes: competes for every stream, and prints a [`Line`] about each of its leaderships.

use std::{
    ffi::CStr,
    io::Write,
    path::{Path, PathBuf},
    sync::{Arc, Mutex, PoisonError},
    time::Duration,
};

use futures_util::future::try_join_all;
use leasewarden::{
    LeaderElector, Leadership, LeaseLockService, LockError, LockService, Ttl,
    election::{DeploymentMode, ElectionEvent, LeaderElectionCoordinator},
    stores::{MongoLockService, RedisLockService, SqliteLockService},
};
use leasewarden_harness::now;
use rustix::{
    process::{Signal, set_parent_process_death_signal},
    thread::set_name,
};
use serde::{Deserialize, Serialize};
use tokio::{
    io::{AsyncBufReadExt, BufReader},
    sync::watch,
    task::{JoinSet, spawn_blocking},
    time::sleep,
};

use crate::{
    Error,
    evidence::entry,
    faults::part_of,
    process::END_WITHIN,
    server::{Server, serve},
    store::Client,
    streams::{Group, Streams},
    work::{Line, Next, Stall, Work},
};

/// The options that the driver gives to a process.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub(crate) struct Options {
    pub(crate) name: String,
    /// For its files.
    pub(crate) folder: PathBuf,
    pub(crate) locks: Locks,
    pub(crate) store: String,
    pub(crate) streams: Streams,
    pub(crate) ttl: u64,
    pub(crate) term_ms: u64,
    pub(crate) seed: u64,
    /// The server that the process becomes, unless it leads with the library.
    pub(crate) server: Option<Server>,
}

/// Where the locks are.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub(crate) enum Locks {
    Leases {
        kubeconfig: PathBuf,
        namespace: String,
    },
    /// A value of `--store`.
    At(String),
}

impl Locks {
    pub(crate) async fn open(&self) -> Result<Arc<dyn LockService>, Error> {
        Ok(match self {
            Self::Leases {
                kubeconfig,
                namespace,
            } => {
                let kubeconfig = kube::config::Kubeconfig::read_from(kubeconfig)?;
                let config = kube::Config::from_custom_kubeconfig(
                    kubeconfig,
                    &kube::config::KubeConfigOptions::default(),
                )
                .await?;
                Arc::new(LeaseLockService::builder(config).namespace(namespace).build()?)
            }
            Self::At(url) => match url.split_once(':') {
                Some(("local", file)) => Arc::new(SqliteLockService::open(file)?),
                Some(("mongodb", _)) => Arc::new(MongoLockService::new(url)?),
                Some(("redis", _)) => Arc::new(RedisLockService::new(url)?),
                _ => return Err("--store must begin with local:, redis:// or mongodb://".into()),
            },
        })
    }
}

/// The stall that the driver has asked for, until a leader takes it.
type Wanted = Arc<Mutex<Option<Stall>>>;

/// The process takes this name when it has told the kernel to end it together with the driver.
const NAME: &CStr = c"soak-node";

/// Has the kernel end this process when the driver ends. The end of its standard input says so too, but a process that is paused
/// just then would not notice. Does not return if the process becomes a server.
pub(crate) fn end_with_driver(options: &Options) -> Result<(), Error> {
    set_parent_process_death_signal(Some(Signal::KILL))?;
    match &options.server {
        Some(server) => Err(serve(server, options)),
        None => Ok(set_name(NAME)?),
    }
}

/// Runs until its standard input ends. Each line of that asks for a [`Stall`].
pub(crate) async fn run(options: Options) -> Result<(), Error> {
    let name = options.name.clone();
    // With a watchdog of one TTL, work survives the short pauses of its process. After a long one, the stall races with the expiry.
    let elector = LeaderElector::new(options.locks.open().await?)
        .name(&options.name)?
        .ttl(Ttl::from_secs(options.ttl)?)
        .on_event(move |event| log(&name, event))
        .watchdog(Duration::from_secs(options.ttl))?;
    let wanted = Wanted::default();
    let store = Arc::new(Client::connect(&options.store, &options.name).await?);
    let (stop, stopping) = watch::channel(false);
    let mut random = fastrand::Rng::with_seed(options.seed);
    let mut work_for = |stream| Work {
        stream,
        store: Arc::clone(&store),
        report: Arc::new(print),
        random: random.fork(),
    };
    let mut streams = JoinSet::new();
    for stream in options.streams.names(&[Group::Plain]) {
        streams.spawn(compete(
            work_for(stream),
            elector.clone(),
            options.clone(),
            Arc::clone(&wanted),
            stopping.clone(),
        ));
    }
    // Each coordinator is a replica with a load of its own. In a single one, transfers would even out the loads, so hardly any
    // stream would move by spreading.
    let mut coordinators = Vec::new();
    for groups in [&[Group::Spread][..], &[Group::Commanded, Group::Mixed]] {
        let coordinator = LeaderElectionCoordinator::new(elector.clone()).spread();
        for stream in options.streams.names(groups) {
            let work = work_for(stream.clone());
            coordinator.register(&stream, DeploymentMode::SingleLeader, move |leadership| {
                work_until_stopped(work.clone(), leadership)
            })?;
        }
        coordinator.start_all()?;
        coordinators.push(coordinator);
    }
    let input_ended = async {
        let mut lines = BufReader::new(tokio::io::stdin()).lines();
        while let Ok(Some(line)) = lines.next_line().await {
            *wanted.lock().unwrap_or_else(PoisonError::into_inner) = serde_json::from_str(&line).ok();
        }
    };
    tokio::select! {
        () = input_ended => drop(stop.send_replace(true)),
        // None of the faults is one that only a person can solve, so `lead` never fails.
        Some(ended) = streams.join_next() => ended??,
    }
    try_join_all(
        coordinators
            .iter()
            .map(|coordinator| coordinator.shutdown(END_WITHIN / 2)),
    )
    .await?;
    while let Some(ended) = streams.join_next().await {
        ended??;
    }
    Ok(())
}

/// While this file exists, the leader of `stream` does not hand over by itself.
pub(crate) fn keep_file(folder: &Path, stream: &str) -> PathBuf {
    folder.join(format!("{stream}.keep"))
}

/// Leads for a random time, hands over, and competes again.
async fn compete(
    mut work: Work,
    elector: LeaderElector,
    options: Options,
    wanted: Wanted,
    mut stop: watch::Receiver<bool>,
) -> Result<(), Error> {
    let keep = keep_file(&options.folder, &work.stream);
    while !*stop.borrow() {
        let patience = Duration::from_millis(work.random.u64(..=10 * options.term_ms));
        let leadership = tokio::select! {
            leadership = elector.lead(&work.stream) => leadership?,
            // Dropping `lead` at any moment must neither strand the lock nor make a second leader.
            () = sleep(patience) => continue,
            _ = stop.wait_for(|stop| *stop) => break,
        };
        let end = work.end_of_term(options.term_ms);
        let is_time = || (now() >= end && !keep.exists()) || *stop.borrow();
        lead(
            &mut work,
            &leadership,
            is_time,
            &wanted,
            Duration::from_secs(options.ttl),
        )
        .await;
        if work.random.bool() || *stop.borrow() {
            leadership.release().await;
        } else {
            drop(leadership);
        }
        work.stay_away().await;
    }
    Ok(())
}

/// Works until it `is_time` to hand over, or until the driver wants a stall and the watchdog has ended the leadership.
async fn lead(
    work: &mut Work,
    leadership: &Leadership,
    is_time: impl Fn() -> bool,
    wanted: &Wanted,
    ttl: Duration,
) {
    let Some(token) = leadership.token() else { return };
    // The watchdog takes one TTL, and the lock expires after another one.
    let blocked = part_of(ttl, &mut work.random, 2.3, 3.0);
    let (store, mut stall) = (Arc::clone(&work.store), None);
    let after_step = || {
        leadership.progress();
        stall = wanted.lock().unwrap_or_else(PoisonError::into_inner).take();
        if stall == Some(Stall::Thread) {
            let (store, leadership) = (Arc::clone(&store), leadership.clone());
            spawn_blocking(move || store.blocked_step(leadership.stream().as_str(), token, blocked));
        }
        stall.map_or_else(|| Next::hand_over_if(is_time()), |_| Next::Hang)
    };
    let line = work.run(token, || leadership.is_valid(), after_step).await;
    if let Some(line) = line.filter(|_| stall.is_some())
        && leadership.lost().await.is_stall()
    {
        print(&Line {
            stalled: stall,
            ..line
        });
    }
}

async fn work_until_stopped(mut work: Work, leadership: Leadership) {
    let Some(token) = leadership.token() else { return };
    // In a task of its own, because the coordinator drops this future after a loss. The checker would miss the end of the term.
    let working = tokio::spawn(async move {
        let after_step = || {
            leadership.progress();
            Next::hand_over_if(leadership.is_stop_requested())
        };
        work.run(token, || leadership.is_valid(), after_step).await;
    });
    let _ = working.await;
}

/// Standard error is the timeline. Requests with an ordinary answer would flood it.
fn log(name: &str, event: &ElectionEvent) {
    if let ElectionEvent::Request {
        error: None | Some(LockError::Held { .. }),
        ..
    } = event
    {
        return;
    }
    let _ = std::io::stderr().write_all(entry(name, format_args!("{event:?}")).as_bytes());
}

fn print(line: &Line) {
    if let Ok(line) = serde_json::to_string(line) {
        println!("{line}");
    }
}
