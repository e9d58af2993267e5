//! `make bench ARGS=controller`: the leader of a controller gets SIGTERM. The time runs until its successor begins the first reconcile.
//!
//! The libraries take turns. All pairs of one library fill their caches first, so that no list slows down a hand-over.

use std::{
    thread::sleep,
    time::{Duration, Instant},
};

use clap::{Args, value_parser};
use futures_util::{StreamExt as _, TryStreamExt as _, stream};
use k8s_openapi::api::core::v1::ConfigMap;
use kube::{Api, api::PostParams};
use leasewarden_harness::{
    electors::{Event, What},
    now,
};

use super::{
    pairs::{Pair, at_once, trials},
    recovery,
};
use crate::{
    Error,
    election::{
        report::{Report, time},
        side::Side,
        stage::{LIMIT, Stage, seconds},
    },
    progress, setup,
    stats::Summary,
};

/// Ours comes first.
pub(super) const SIDES: [Side; 4] = [
    Side::OursController,
    Side::ControllerRuntime,
    Side::KubeLeaderElection,
    Side::KubeLeaseManager,
];

/// From the last full cache to the first SIGTERM. By then, each leader has reconciled all objects.
const SETTLE: Duration = Duration::from_secs(5);

/// The least time from one SIGTERM to the next.
const APART: Duration = Duration::from_millis(500);

#[derive(Debug, Args)]
pub(crate) struct Options {
    /// The numbers of objects, separated by commas
    #[arg(long, value_delimiter = ',', default_value = "2000,20000", value_parser = value_parser!(u32).range(1..))]
    objects: Vec<u32>,
    /// The number of hand-overs of each library, for each number of objects
    #[arg(long, default_value_t = 10, value_parser = value_parser!(u32).range(1..))]
    rounds: u32,
    /// The number of outages of the API server, with the first number of objects
    #[arg(long, default_value_t = 5)]
    outages: u32,
}

/// The times of one hand-over, in seconds.
#[derive(Debug, PartialEq)]
struct Sample {
    first_reconcile: f64,
    /// For how long the old leader still reconciled after that.
    overlap: f64,
}

/// Measures, and prints the table.
pub(crate) fn run(options: &Options) -> Result<(), Error> {
    setup::build_rivals(&["--features=controller"])?;
    for side in SIDES {
        // A build must not slow down a measurement. If it fails, the measurements report that.
        let _ = side.program();
    }
    let report = Report::new();
    let stage = Stage::new()?;
    let (mut lines, mut result) = (Vec::new(), Ok(()));
    for &objects in &options.objects {
        progress(&format!("creating {objects} objects"));
        create(&stage, objects)?;
        let results = SIDES.map(|side| {
            progress(&format!("measuring {} with {objects} objects", side.name()));
            handovers(&stage, side, objects, options.rounds)
        });
        if results.iter().any(Result::is_err) {
            result = Err("not all libraries could be measured".into());
        }
        lines.extend(rows(objects, &results));
    }
    report.print(false)?;
    println!(
        "\n| objects | library | first reconcile, median | range | ratio to the best rival | longest overlap |"
    );
    println!("|---|---|---|---|---|---|\n{}", lines.join("\n"));
    if let Some(&objects) = options.objects.first().filter(|_| options.outages > 0) {
        println!("\n{}", recovery::measure(&stage, objects, options.outages)?);
    }
    stage.plane.stop()?;
    result
}

#[tokio::main(flavor = "current_thread")]
async fn create(stage: &Stage, objects: u32) -> Result<(), Error> {
    let namespace = format!("objects-{objects}");
    stage.namespaces(std::slice::from_ref(&namespace))?;
    let api = &Api::<ConfigMap>::namespaced(stage.plane.client()?, &namespace);
    let create = |n| async move {
        let mut object = ConfigMap::default();
        object.metadata.name = Some(format!("object-{n}"));
        object.data = Some([("text".to_owned(), "x".repeat(200))].into());
        tokio::time::timeout(LIMIT, api.create(&PostParams::default(), &object)).await??;
        Ok(())
    };
    let all = stream::iter(0..objects).map(Ok);
    all.try_for_each_concurrent(16, create).await
}

fn handovers(stage: &Stage, side: Side, objects: u32, rounds: u32) -> Result<Vec<Sample>, Error> {
    let options = [format!("--objects={objects}")];
    let pairs = trials(stage, side, &objects.to_string(), rounds, |trial| {
        let pair = trial.start_both_with(stage.plane.kubeconfig_path(), &options, &options)?;
        let ready = pair.leader.wait_for(|event| event.event == What::Ready, LIMIT);
        ready.ok_or("a leader did not fill its cache")?;
        let due = pair.elected + side.period().mul_f64(trial.quantile());
        Ok((pair, due))
    })?;
    let (pairs, due): (Vec<_>, Vec<_>) = pairs.into_iter().unzip();
    let moments = postpone(due, side.period(), Instant::now() + SETTLE);
    let samples = at_once(pairs.into_iter().zip(moments), |(pair, moment)| {
        sleep(moment.saturating_duration_since(Instant::now()));
        hand_over(pair)
    });
    samples.into_iter().collect()
}

/// Postpones each moment by whole periods, which keeps its place between two renewals. They then follow each other, from `earliest` on.
fn postpone(mut moments: Vec<Instant>, period: Duration, mut earliest: Instant) -> Vec<Instant> {
    for moment in &mut moments {
        while *moment < earliest {
            *moment += period;
        }
        earliest = *moment + APART;
    }
    moments
}

fn hand_over(mut pair: Pair) -> Result<Sample, Error> {
    let stopped = now();
    pair.leader.terminate();
    pair.standby.wait_for(|event| event.event == What::Effect, LIMIT);
    pair.leader.wait_ended_well();
    sample(stopped, &pair.leader.events(), &pair.standby.events())
}

fn sample(stopped: u64, leader: &[Event], standby: &[Event]) -> Result<Sample, Error> {
    let effect = |event: &Event| (event.event == What::Effect).then_some(event.at);
    let first = standby.iter().find_map(effect);
    let first = first.ok_or("a standby did not reconcile in time")?;
    let last = leader.iter().rev().find_map(effect).unwrap_or_default();
    if first < stopped || seconds(last, stopped) > 1.0 {
        return Err("a leader was lost before it was told to stop. Is the machine too busy?".into());
    }
    Ok(Sample {
        first_reconcile: seconds(stopped, first),
        overlap: seconds(first, last.max(first)),
    })
}

/// A row for each of [`SIDES`]. If a rival has failed, there are no ratios, because that one might have been the best.
fn rows(objects: u32, results: &[Result<Vec<Sample>, Error>]) -> Vec<String> {
    let times = |samples: &[Sample]| Summary::of(samples.iter().map(|s| s.first_reconcile).collect());
    let rivals = results[1..].iter();
    let medians: Option<Vec<_>> = rivals
        .map(|rival| Some(times(rival.as_ref().ok()?)?.median))
        .collect();
    let best = medians.into_iter().flatten().reduce(f64::min);
    let cells = |result: &Result<Vec<Sample>, Error>| {
        let samples = result.as_ref().map_err(ToString::to_string)?;
        let Summary { median, worst, .. } = times(samples).ok_or("there were no hand-overs")?;
        let quickest = samples.iter().map(|s| s.first_reconcile).fold(worst, f64::min);
        let ratio = best.map_or("unknown".to_owned(), |best| format!("{:.3}", median / best));
        let overlap = samples.iter().map(|s| s.overlap).fold(0.0, f64::max);
        let overlap = if overlap > 0.0 {
            time(overlap)
        } else {
            "none".to_owned()
        };
        let [median, quickest, worst] = [median, quickest, worst].map(time);
        Ok(format!("{median} | {quickest} to {worst} | {ratio} | {overlap}"))
    };
    let failed = |why: String| format!("**failed**: {} | | |", why.replace(['\n', '|'], " "));
    let row = |(side, result): (&Side, _)| {
        format!(
            "| {objects} | {} | {} |",
            side.name(),
            cells(result).unwrap_or_else(failed)
        )
    };
    SIDES.iter().zip(results).map(row).collect()
}

#[cfg(test)]
#[allow(clippy::unwrap_used)]
mod tests {
    use super::*;

    const SECOND: u64 = 1_000_000_000;

    fn samples(times: &[(f64, f64)]) -> Vec<Sample> {
        let sample = |&(first_reconcile, overlap)| Sample {
            first_reconcile,
            overlap,
        };
        times.iter().map(sample).collect()
    }

    /// The sample of a SIGTERM at second 10, from the seconds of both replicas' effects.
    fn measured(leader: &[u64], standby: &[u64]) -> Option<Sample> {
        let event = |event, second: u64| Event {
            at: second * SECOND,
            event,
            lease: String::new(),
            id: String::new(),
            leader: String::new(),
        };
        let [leader, standby] = [leader, standby].map(|seconds| {
            let effects = seconds.iter().map(|second| event(What::Effect, *second));
            [event(What::Ready, 1)]
                .into_iter()
                .chain(effects)
                .collect::<Vec<_>>()
        });
        sample(10 * SECOND, &leader, &standby).ok()
    }

    #[test]
    fn the_time_runs_from_sigterm_and_later_work_of_the_old_leader_is_an_overlap() {
        assert_eq!(measured(&[2, 11], &[13, 14]), samples(&[(3.0, 0.0)]).pop());
        assert_eq!(measured(&[2, 15], &[13, 14]), samples(&[(3.0, 2.0)]).pop());
    }

    #[test]
    fn only_a_hand_over_from_a_working_leader_is_a_sample() {
        assert_eq!(measured(&[2, 10], &[9, 13]), None);
        assert_eq!(measured(&[2, 8], &[13]), None);
        assert_eq!(measured(&[], &[13]), None);
        assert_eq!(measured(&[2, 10], &[]), None);
    }

    #[test]
    fn postponed_moments_keep_their_phase_and_never_coincide() {
        let start = Instant::now();
        let at = |seconds| start + Duration::from_secs(seconds);
        let moments = postpone([1, 2, 7, 30].map(at).into(), Duration::from_secs(5), at(10));
        assert_eq!(moments, [11, 12, 17, 30].map(at));
    }

    #[test]
    fn the_ratio_is_to_the_best_rival_and_needs_all_rivals() {
        let ours = samples(&[(0.3, 0.0), (0.1, 0.002), (0.05, 0.0)]);
        let mut results = [
            ours,
            samples(&[(4.0, 0.0)]),
            samples(&[(2.0, 0.0)]),
            samples(&[(5.0, 0.0)]),
        ]
        .map(Ok);
        let all = rows(7, &results);
        assert_eq!(
            all[0],
            "| 7 | Leasewarden | 100.0 ms | 50.0 ms to 300.0 ms | 0.050 | 2.0 ms |"
        );
        assert!(all[2].ends_with("| 2.00 s to 2.00 s | 1.000 | none |"));
        results[1] = Err("it did not start".into());
        let all = rows(7, &results);
        assert!(all[0].contains("| unknown |"));
        assert_eq!(
            all[1],
            "| 7 | controller-runtime | **failed**: it did not start | | | |"
        );
    }
}
