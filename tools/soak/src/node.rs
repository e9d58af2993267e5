//! One of the processes: competes for every stream, and prints a [`Line`] about each of its leaderships.

use std::{ffi::CStr, path::PathBuf, sync::Arc, time::Duration};

use futures_util::future::try_join_all;
use leasewarden::{
    LeaderElector, Leadership, LeaseLockService, Ttl,
    election::{DeploymentMode, LeaderElectionCoordinator},
};
use leasewarden_harness::now;
use rustix::{
    process::{Signal, set_parent_process_death_signal},
    thread::set_name,
};
use serde::{Deserialize, Serialize};
use tokio::{io::AsyncReadExt, sync::watch, task::JoinSet, time::sleep};

use crate::{
    Error, released,
    store::Client,
    streams::{Group, Streams},
    work::{Line, Work},
};

/// The options that the driver gives to a process.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub(crate) struct Options {
    pub(crate) name: String,
    pub(crate) kubeconfig: PathBuf,
    pub(crate) namespace: String,
    pub(crate) store: String,
    pub(crate) streams: Streams,
    pub(crate) ttl: u64,
    pub(crate) term_ms: u64,
    pub(crate) seed: u64,
    /// The program of version 0.1.0, if the process runs that instead.
    pub(crate) released: Option<PathBuf>,
}

/// The process takes this name when it has told the kernel to end it together with the driver.
const NAME: &CStr = c"soak-node";

/// Has the kernel end this process when the driver ends. The end of its standard input says so too, but a process that is paused
/// just then would not notice. Does not return if the process becomes version 0.1.0.
pub(crate) fn end_with_driver(options: &Options) -> Result<(), Error> {
    set_parent_process_death_signal(Some(Signal::KILL))?;
    match &options.released {
        Some(program) => Err(released::serve(program, options)),
        None => Ok(set_name(NAME)?),
    }
}

/// Runs until its standard input ends.
pub(crate) async fn run(options: Options) -> Result<(), Error> {
    let kubeconfig = kube::config::Kubeconfig::read_from(&options.kubeconfig)?;
    let config =
        kube::Config::from_custom_kubeconfig(kubeconfig, &kube::config::KubeConfigOptions::default()).await?;
    let locks = LeaseLockService::builder(config)
        .namespace(&options.namespace)
        .build()?;
    let elector = LeaderElector::new(locks)
        .name(&options.name)?
        .ttl(Ttl::from_secs(options.ttl)?);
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
            options.term_ms,
            stopping.clone(),
        ));
    }
    // Each coordinator is a replica with a load of its own. In a single one, transfers would even out the loads, and claims that the
    // old version wins would keep it in reserve. So hardly any stream would move by spreading.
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
        let mut input = [0; 16];
        while tokio::io::stdin().read(&mut input).await.is_ok_and(|n| n > 0) {}
    };
    tokio::select! {
        () = input_ended => drop(stop.send_replace(true)),
        // None of the faults is one that only a person can solve, so `lead` never fails.
        Some(ended) = streams.join_next() => ended??,
    }
    try_join_all(
        coordinators
            .iter()
            .map(|coordinator| coordinator.shutdown(Duration::from_secs(25))),
    )
    .await?;
    while let Some(ended) = streams.join_next().await {
        ended??;
    }
    Ok(())
}

/// Leads for a random time, hands over, and competes again.
async fn compete(
    mut work: Work,
    elector: LeaderElector,
    term_ms: u64,
    mut stop: watch::Receiver<bool>,
) -> Result<(), Error> {
    while !*stop.borrow() {
        let patience = Duration::from_millis(work.random.u64(..=10 * term_ms));
        let leadership = tokio::select! {
            leadership = elector.lead(&work.stream) => leadership?,
            // Dropping `lead` at any moment must neither strand the lock nor make a second leader.
            () = sleep(patience) => continue,
            _ = stop.wait_for(|stop| *stop) => break,
        };
        if let Some(token) = leadership.token() {
            let end = work.end_of_term(term_ms);
            work.run(token, || leadership.is_valid(), || now() >= end || *stop.borrow())
                .await;
        }
        if work.random.bool() || *stop.borrow() {
            leadership.release().await;
        } else {
            drop(leadership);
        }
        work.stay_away().await;
    }
    Ok(())
}

async fn work_until_stopped(mut work: Work, leadership: Leadership) {
    let Some(token) = leadership.token() else { return };
    // In a task of its own, because the coordinator drops this future after a loss. The checker would miss the end of the term.
    let working = tokio::spawn(async move {
        work.run(token, || leadership.is_valid(), || leadership.is_stop_requested())
            .await;
    });
    let _ = working.await;
}

fn print(line: &Line) {
    if let Ok(line) = serde_json::to_string(line) {
        println!("{line}");
    }
}
