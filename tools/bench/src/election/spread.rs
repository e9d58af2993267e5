//! Replicas that spread their streams: how many streams move when one joins and in a rolling update, and what they cost at rest.

use std::{
    collections::HashMap,
    thread::{scope, sleep},
    time::{Duration, Instant},
};

use leasewarden_harness::{
    Process,
    electors::{Elector, Event, What},
    now,
};

use super::{
    limit::Limit,
    stage::{Stage, seconds},
};
use crate::{Error, stats::Summary};

/// Streams and replicas. They run side by side, because each mostly waits.
const SIZES: [(usize, usize); 4] = [(12, 3), (12, 10), (1000, 3), (1000, 10)];
/// Longer than a new replica waits before it claims.
const QUIET: Duration = Duration::from_secs(40);
const GIVE_UP: Duration = Duration::from_secs(600);
/// How long a new Pod takes to get ready.
const READY: Duration = Duration::from_secs(10);
/// For how long the writes at rest are counted.
const REST: Duration = Duration::from_secs(60);

pub(crate) struct Spread {
    pub(crate) streams: usize,
    pub(crate) replicas: usize,
    /// The last replica joins.
    pub(crate) join: Change,
    pub(crate) update: Change,
    pub(crate) moves_at_rest: usize,
    /// Per second and replica.
    pub(crate) writes_at_rest: f64,
}

pub(crate) struct Change {
    pub(crate) fewest: usize,
    /// For each move, how long the stream had no leader.
    pub(crate) gaps: Summary,
    /// The lowest and the highest load at the end.
    pub(crate) loads: (usize, usize),
}

/// The limit of a hand-over, before the replicas load the API server.
pub(crate) fn limit(stage: &Stage) -> Result<Summary, Error> {
    const SAMPLES: usize = 20;
    let mut limit = Limit::new(stage, "spread", SAMPLES)?;
    let sample = |_| {
        sleep(Duration::from_millis(200));
        limit.sample()
    };
    let samples = (0..SAMPLES).map(sample).collect::<Result<_, _>>()?;
    Ok(Summary::of(samples).ok_or("the limit has no samples")?)
}

pub(crate) fn spread(stage: &Stage) -> Result<Vec<Spread>, Error> {
    scope(|scope| {
        let runs = SIZES.map(|(streams, replicas)| scope.spawn(move || measure(stage, streams, replicas)));
        let results = runs.map(|run| run.join().map_err(|_| "a measurement has panicked")?);
        results.into_iter().collect()
    })
}

fn measure(stage: &Stage, streams: usize, replicas: usize) -> Result<Spread, Error> {
    let namespace = format!("spread-{streams}-{replicas}");
    stage.namespaces(std::slice::from_ref(&namespace))?;
    let mut deployment = Deployment {
        stage,
        namespace,
        streams,
        pods: Vec::new(),
        past: Vec::new(),
        started: 0,
    };
    for _ in 1..replicas {
        deployment.join();
    }
    deployment.come_to_rest()?;
    let join = deployment.change(streams / replicas, Deployment::join)?;

    let begun = now();
    let writes = deployment.note_writes();
    let moves_at_rest = deployment.gaps(begun).len();
    let update = deployment.change(streams, Deployment::roll)?;
    #[allow(clippy::cast_precision_loss)]
    let writes_at_rest = writes as f64 / replicas as f64 / REST.as_secs_f64();
    Ok(Spread {
        streams,
        replicas,
        join,
        update,
        moves_at_rest,
        writes_at_rest,
    })
}

struct Deployment<'a> {
    stage: &'a Stage,
    namespace: String,
    streams: usize,
    pods: Vec<Elector>,
    /// The events of the replicas that have ended.
    past: Vec<Event>,
    started: usize,
}

impl Deployment<'_> {
    fn join(&mut self) {
        self.started += 1;
        let arguments = [
            format!("--kubeconfig={}", self.stage.plane.kubeconfig_path().display()),
            format!("--namespace={}", self.namespace),
            format!("--count={}", self.streams),
            format!("--id=pod-{}", self.started),
            "--lease=stream".to_owned(),
            "--ttl=60".to_owned(),
            "--spread".to_owned(),
        ];
        self.pods
            .push(Elector::start(&self.stage.ours, &arguments, false));
    }

    /// A quarter more Pods start, and as many old ones stop when those are ready.
    fn roll(&mut self) {
        let (mut old, batch) = (self.pods.len(), self.pods.len().div_ceil(4));
        while old > 0 {
            let count = batch.min(old);
            (0..count).for_each(|_| self.join());
            sleep(READY);
            self.pods[..count].iter().for_each(Elector::terminate);
            for mut pod in self.pods.drain(..count) {
                pod.wait_ended_well();
                self.past.extend(pod.events());
            }
            old -= count;
        }
    }

    fn change(&mut self, fewest: usize, change: fn(&mut Self)) -> Result<Change, Error> {
        let begun = now();
        change(self);
        self.come_to_rest()?;
        let loads = self.loads();
        Ok(Change {
            fewest,
            gaps: Summary::of(self.gaps(begun)).ok_or("no stream has moved")?,
            loads: loads.into_iter().fold((usize::MAX, 0), |(low, high), load| {
                (low.min(load), high.max(load))
            }),
        })
    }

    /// Waits until all streams are led evenly, and none has moved for a while.
    fn come_to_rest(&self) -> Result<(), Error> {
        let (begun, mut moved, mut before) = (Instant::now(), Instant::now(), Vec::new());
        loop {
            sleep(Duration::from_secs(2));
            let loads = self.loads();
            let is_even = loads.iter().sum::<usize>() == self.streams
                && loads.iter().max() <= loads.iter().min().map(|low| low + 1).as_ref();
            if loads != before {
                (moved, before) = (Instant::now(), loads);
            } else if is_even && moved.elapsed() > QUIET {
                return Ok(());
            }
            if begun.elapsed() > GIVE_UP {
                return Err(format!("in {}, the loads are still {before:?}", self.namespace).into());
            }
        }
    }

    fn loads(&self) -> Vec<usize> {
        let load = |events: &[Event]| {
            let count = |what| events.iter().filter(|event| event.event == what).count();
            Some(count(What::Elected) - count(What::Ended))
        };
        self.pods
            .iter()
            .filter_map(|pod| pod.wait_until(load, Duration::ZERO))
            .collect()
    }

    /// For each leader that began after `since`, the time from the end of the last one.
    fn gaps(&self, since: u64) -> Vec<f64> {
        let mut events: Vec<_> = self
            .pods
            .iter()
            .flat_map(Elector::events)
            .chain(self.past.clone())
            .collect();
        events.sort_by_key(|event| event.at);
        let (mut ended, mut gaps) = (HashMap::new(), Vec::new());
        for event in events {
            match event.event {
                What::Ended => drop(ended.insert(event.lease, event.at)),
                What::Elected if event.at > since => {
                    gaps.extend(ended.get(&event.lease).map(|at| seconds(*at, event.at)));
                }
                _ => {}
            }
        }
        gaps
    }

    /// Counts the writes of notes for [`REST`], as a watch reports them.
    fn note_writes(&self) -> usize {
        let mut kubectl = self.stage.plane.kubectl();
        kubectl.args([
            "get",
            "leases",
            "--watch-only",
            "--output=name",
            "--namespace",
            &self.namespace,
        ]);
        let watch = Process::start(kubectl.arg("--selector=app.kubernetes.io/component=replica"));
        sleep(REST);
        watch.stdout().lines().count()
    }
}
