//! `make bench ARGS=beside`: the CPU time of `leasewarden run` beside many other Leases, and in an empty namespace.
//!
//! Both processes run at the same time, on the same API server. Their time counts from their start, so it includes their first list.

use std::{fs, time::Duration};

use clap::{Args, value_parser};
use futures_util::{StreamExt, TryStreamExt, stream};
use k8s_openapi::api::core::v1::Namespace;
use kube::{Api, api::PostParams};
use leasewarden::{InstanceId, StreamName, Ttl};
use leasewarden_harness::{Process, leasewarden};
use tokio::time::{interval, sleep};

use super::store::{Kind, NAMESPACE, Result, Store, kube_config};
use crate::{progress, stats::Summary};

const EMPTY: &str = "empty";

#[derive(Debug, Args)]
pub(crate) struct Options {
    /// How many other Leases there are
    #[arg(long, default_value_t = 10_000)]
    leases: usize,
    /// How many of them are renewed per second
    #[arg(long, default_value_t = 50, value_parser = value_parser!(u32).range(1..=1000))]
    renewals: u32,
    /// How long `run` leads in each round
    #[arg(long, default_value_t = 6)]
    seconds: u64,
    /// How often to start it in each namespace
    #[arg(long, default_value_t = 7, value_parser = value_parser!(u32).range(1..))]
    rounds: u32,
}

#[tokio::main]
pub(crate) async fn run(options: &Options) -> Result<()> {
    let (store, _server) = Store::start(Kind::Kubernetes).await?;
    let mut empty = Namespace::default();
    empty.metadata.name = Some(EMPTY.to_owned());
    let namespaces = Api::<Namespace>::all(kube_config(&store.address).await?.try_into()?);
    namespaces.create(&PostParams::default(), &empty).await?;
    progress(&format!("creating {} Leases", options.leases));
    let renewed = options.leases.min(options.renewals as usize);
    store.fill(options.leases - renewed).await?;

    let rounds = async {
        let mut rounds = Vec::new();
        for round in 1..=options.rounds {
            progress(&format!("round {round} of {}", options.rounds));
            let cpu = |namespace| cpu_of_run(&store, namespace, round, options.seconds);
            rounds.push(tokio::try_join!(cpu(NAMESPACE), cpu(EMPTY))?);
        }
        Result::Ok(rounds)
    };
    let rounds = tokio::select! {
        Err(error) = renew(&store, renewed) => return Err(error),
        rounds = rounds => rounds?,
    };
    let median = |figure: fn(&(f64, f64)) -> f64| {
        Summary::of(rounds.iter().map(figure).collect()).map_or(f64::NAN, |summary| summary.median)
    };
    println!(
        "| CPU time of `run` beside {} Leases | in an empty namespace | ratio |",
        options.leases
    );
    println!("|---|---|---|");
    println!(
        "| {:.1} ms | {:.1} ms | {:.2} |",
        median(|round| round.0),
        median(|round| round.1),
        median(|round| round.0 / round.1)
    );
    Ok(())
}

/// Acquires this many locks, and writes each of them once a second.
async fn renew(store: &Store, count: usize) -> Result<()> {
    let (locks, instance) = (store.connect().await?, InstanceId::new("bench")?);
    let renewals = stream::iter(0..count)
        .map(Ok)
        .try_for_each_concurrent(None, async |number| {
            let stream = StreamName::new(format!("renewed-{number}"))?;
            sleep(Duration::from_secs(1) * u32::try_from(number)? / u32::try_from(count)?).await;
            let mut seconds = interval(Duration::from_secs(1));
            loop {
                seconds.tick().await;
                locks.try_acquire(&stream, &instance, Ttl::MAX).await?;
            }
        });
    renewals.await
}

/// The milliseconds of CPU time that the process with the lock has needed, once it has led for so many `seconds`.
async fn cpu_of_run(store: &Store, namespace: &str, round: u32, seconds: u64) -> Result<f64> {
    let mut command = leasewarden(&["run", "--kubeconfig", &store.address, "--namespace", namespace]);
    command.arg(format!("round-{round}"));
    let mut process = Process::start(command.args(["--", "sh", "-c", "echo leads; exec sleep 3600"]));
    process.prints("leads").await;
    sleep(Duration::from_secs(seconds)).await;
    // The clock ticks of `process::Cpu` are too coarse for a few milliseconds.
    let mut time = Duration::ZERO;
    for thread in fs::read_dir(format!("/proc/{}/task", process.id()))? {
        let times = fs::read_to_string(thread?.path().join("schedstat"))?;
        time += Duration::from_nanos(times.split(' ').next().unwrap_or_default().parse()?);
    }
    Ok(time.as_secs_f64() * 1000.0)
}
