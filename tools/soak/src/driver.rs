//! Starts everything, injects faults until there were enough, stops everything, and reports.

use std::{
    cell::RefCell,
    collections::BTreeMap,
    process::ExitCode,
    sync::{Arc, Mutex, PoisonError},
    time::{Duration, Instant},
};

use futures_util::future::{try_join, try_join_all};
use leasewarden::LeaderElector;
use tokio::task::JoinSet;

use crate::{
    Error, Run,
    checker::Checker,
    client,
    cluster::Cluster,
    commands::{Command, Commander, wait_for_leaders},
    evidence::Evidence,
    faults::{Kind, Target},
    node::{Locks, Options},
    process::{Node, Output, number_of},
    report::{Minimum, Report, damage_after},
    server::{self, Server},
    store::Store,
    streams::{Group, Streams, Turns},
};

/// How often each kind of fault and move has happened.
pub(crate) type Happened = BTreeMap<&'static str, u64>;

const MOVED_BY_SPREADING: &str = "stream moved by spreading";
const LED_BY_THE_RELEASE: &str = "spread stream led by the previous release";

const PROGRESS_EVERY: Duration = Duration::from_secs(10);

/// Injects faults: several at once, each into another process.
struct Faults<'a> {
    run: &'a Run,
    streams: Streams,
    target: Target<'a>,
    turns: &'a Turns,
    begun: Instant,
    nodes: &'a [tokio::sync::Mutex<Node>],
    state: RefCell<State>,
}

struct State {
    random: fastrand::Rng,
    /// The kinds that are left of this round. Each comes once before any comes again.
    round: Vec<Kind>,
    happened: Happened,
    next_progress: Instant,
}

impl Faults<'_> {
    fn is_over(&self) -> bool {
        let (run, elapsed) = (self.run, self.begun.elapsed());
        let enough_faults = |state: &State| state.happened.values().all(|n| *n >= run.faults_at_least);
        let enough = elapsed >= run.at_least
            && self.target.output.checker(Checker::hand_overs) >= run.hand_overs
            && enough_faults(&self.state.borrow())
            && self.damage() > 0;
        // After a problem there may never be enough, as when each stop request cuts a job short.
        enough || elapsed >= run.at_most || !self.target.output.problems().is_empty()
    }

    /// Writes that did damage in the store that does not check tokens, because their process was paused. Without any, the pauses
    /// prove nothing.
    fn damage(&self) -> usize {
        let pauses = &self.target.long_pauses;
        let pauses = pauses.lock().unwrap_or_else(PoisonError::into_inner);
        damage_after(&pauses, &self.target.store.late())
    }

    fn next(&self) -> (Kind, fastrand::Rng) {
        let State { random, round, .. } = &mut *self.state.borrow_mut();
        if round.is_empty() {
            round.extend(kinds(self.run));
            random.shuffle(round);
        }
        (round.pop().unwrap_or(Kind::Kill), random.fork())
    }

    /// Injects one fault after another, until there were enough.
    async fn inject(&self) -> Result<(), Error> {
        while !self.is_over() {
            let (kind, mut random) = self.next();
            tokio::time::sleep(self.run.quiet.mul_f64(2.0 * random.f64())).await;
            let mut order: Vec<usize> = (0..self.nodes.len()).collect();
            random.shuffle(&mut order);
            // The clients of a server have no watchdog. They are not paused with it either, so they never do the damage that a run needs.
            let needs_library =
                matches!(kind, Kind::Stall(_)) || (kind == Kind::LongPause && self.damage() == 0);
            // There are more processes with the library than faults at once, so one is free.
            let mut free = order.iter().filter_map(|nth| self.nodes[*nth].try_lock().ok());
            let Some(mut node) = free.find(|node| !(needs_library && node.is_server())) else {
                continue;
            };
            let id = node.id();
            let happened = self.target.inject(kind, &mut node, &mut random).await?;
            self.record(kind.name(), &format!("process {id} ({})", node.name()), happened);
            self.print_progress(&mut self.state.borrow_mut());
        }
        Ok(())
    }

    /// Gives one command after another, beside the faults.
    async fn command(&self, commander: &Commander<'_>) -> Result<(), Error> {
        try_join(self.command_services(commander), self.command_finite(commander)).await?;
        Ok(())
    }

    async fn command_services(&self, commander: &Commander<'_>) -> Result<(), Error> {
        let mut random = self.state.borrow_mut().random.fork();
        while self.streams.spread > 0 && !self.is_over() {
            tokio::time::sleep(self.run.quiet.mul_f64(2.0 * random.f64())).await;
            let Some(stream) = self.turns.take(&[Group::Commanded, Group::Mixed], &mut random) else {
                continue;
            };
            // The one that has succeeded least often, so that the run does not have to wait for it.
            let times = |command: &Command| self.state.borrow().happened.get(command.name()).copied();
            let command = Command::ALL
                .into_iter()
                .min_by_key(times)
                .unwrap_or(Command::Pause);
            let happened = commander.give(command, &stream, &mut random).await?;
            self.record(command.name(), &stream, happened);
            self.count_moves();
        }
        Ok(())
    }

    /// Commands for jobs and plain locks wait for the work, so they would hold up the others.
    async fn command_finite(&self, commander: &Commander<'_>) -> Result<(), Error> {
        let mut random = self.state.borrow_mut().random.fork();
        while self.streams.spread > 0 && !self.is_over() {
            tokio::time::sleep(self.run.quiet.mul_f64(2.0 * random.f64())).await;
            if let Some(stream) = self.turns.take(&[Group::CommandedFinite], &mut random) {
                // Only a service has standbys to choose from.
                let command = [Command::Transfer, Command::Pause][random.usize(..2)];
                commander.give(command, &stream, &mut random).await?;
            }
            self.state.borrow_mut().happened.extend(self.target.output.runs());
        }
        Ok(())
    }

    fn count_moves(&self) {
        let (spread, mixed) = (
            self.streams.names(&[Group::Spread]),
            self.streams.names(&[Group::Mixed]),
        );
        let release = self.nodes.len() - 1;
        let counts = self.target.output.checker(|checker| {
            [
                (
                    MOVED_BY_SPREADING,
                    checker.count(&spread, |term| term.handed_over),
                ),
                (
                    LED_BY_THE_RELEASE,
                    checker.count(&mixed, |term| number_of(term.node) == release),
                ),
            ]
        });
        self.state.borrow_mut().happened.extend(counts);
    }

    fn record(&self, kind: &'static str, on: &str, happened: bool) {
        *self.state.borrow_mut().happened.entry(kind).or_default() += u64::from(happened);
        let effect = if happened { "" } else { ", with no effect seen" };
        self.target
            .output
            .log(format_args!("ends on {on}: {kind}{effect}"));
    }

    fn print_progress(&self, state: &mut State) {
        if Instant::now() < state.next_progress {
            return;
        }
        state.next_progress = Instant::now() + PROGRESS_EVERY;
        let (hand_overs, clashes) = self
            .target
            .output
            .checker(|c| (c.hand_overs(), c.clashes().len()));
        let Some((rarest, times)) = state.happened.iter().min_by_key(|(_, times)| **times) else {
            return;
        };
        eprintln!(
            "soak: {} s, {hand_overs} of {} hand-overs, {clashes} clashes, rarest fault {times} of {} times ({rarest})",
            self.begun.elapsed().as_secs(),
            self.run.hand_overs,
            self.run.faults_at_least
        );
    }
}

fn kinds(run: &Run) -> Vec<Kind> {
    let of_cluster = Kind::OF_CLUSTER.into_iter().filter(|_| run.store.is_none());
    Kind::OF_PROCESSES.into_iter().chain(of_cluster).collect()
}

/// The kinds of faults and moves that a run needs, none of which has happened yet.
fn needed(run: &Run) -> Happened {
    let mut kinds: Vec<_> = kinds(run).into_iter().map(Kind::name).collect();
    if run.spread > 0 {
        kinds.extend(Command::ALL.map(Command::name));
        kinds.extend([MOVED_BY_SPREADING, LED_BY_THE_RELEASE]);
        kinds.extend(client::RUNS);
    }
    kinds.into_iter().map(|kind| (kind, 0)).collect()
}

/// Waits until each stream has a leader, and ends all processes.
async fn end(nodes: &mut [tokio::sync::Mutex<Node>], output: &Output, streams: Streams) -> Result<(), Error> {
    eprintln!("soak: stopping the processes");
    wait_for_leaders(output, &streams.names(&Group::ALL)).await;
    for node in nodes {
        node.get_mut().end().await?;
    }
    Ok(())
}

/// The program of each process: `None` for the library. The previous release comes last.
async fn programs(nodes: usize, streams: Streams) -> Result<Vec<Option<Server>>, Error> {
    let mut programs = vec![None; nodes];
    if streams.spread > 0 {
        let released = Server::Released(server::released().await?);
        programs.extend([Server::Current, Server::Current, released].map(Some));
    }
    Ok(programs)
}

/// Runs the soak until it ends or is `interrupted`, and keeps the evidence unless it has passed.
pub(crate) async fn run(run: Run, interrupted: impl Future<Output = ExitCode>) -> Result<ExitCode, Error> {
    let seed = run.seed.unwrap_or_else(|| fastrand::u64(..));
    let mut evidence = Evidence::create(&run.keep, seed)?;
    let output = Output::new(evidence.timeline.clone());
    tokio::spawn(evidence.timeline.clone().add_loads());
    let (result, code) = tokio::select! {
        result = Box::pin(soak(&run, seed, output.clone(), &mut evidence)) => (result, ExitCode::FAILURE),
        // Dropping the soak stops everything that it started.
        code = interrupted => (Err("interrupted by a signal".into()), code),
    };
    let failures = result.unwrap_or_else(|error| {
        eprintln!("soak: {error}");
        // The error may only be the result of an earlier failure.
        [
            output.checker(Checker::violations),
            output.problems(),
            vec![error.to_string()],
        ]
        .concat()
    });
    if failures.is_empty() {
        evidence.discard()?;
        return Ok(ExitCode::SUCCESS);
    }
    let folder = output.checker(|checker| evidence.keep(&failures, checker))?;
    eprintln!("soak: the evidence is in {}", folder.display());
    Ok(code)
}

/// Prints the report, and returns its failures.
async fn soak(run: &Run, seed: u64, output: Output, evidence: &mut Evidence) -> Result<Vec<String>, Error> {
    let streams = Streams {
        plain: run.streams,
        spread: run.spread,
    };
    let at_once = run.at_once.max(1);
    let programs = programs(run.nodes.max(at_once + 1), streams).await?;
    eprintln!("soak: seed {seed}");
    let turns = Arc::new(Turns::new(streams));
    let ttl = Duration::from_secs(run.ttl);
    let folder = tempfile::tempdir()?;
    let (mut cluster, url) = (None, Locks::At(run.store.clone().unwrap_or_default()));
    let locks = if run.store.is_some() {
        url.open().await?
    } else {
        let started = Cluster::start(Arc::clone(&turns), ttl, output.clone(), folder.path()).await?;
        if let Some(logs) = started.logs() {
            evidence.include(&logs)?;
        }
        Arc::new(cluster.insert(started).locks()?)
    };
    let store = Arc::new(Store::default());
    let (address, serving) = Arc::clone(&store).serve().await?;
    let mut background = JoinSet::new();
    background.spawn(serving);
    let mut nodes = Vec::new();
    for (number, server) in programs.into_iter().enumerate() {
        let name = format!("node-{number}");
        let options = Options {
            locks: match &mut cluster {
                Some(cluster) => cluster.add_proxy(&name)?,
                None => url.clone(),
            },
            name,
            folder: folder.path().to_owned(),
            store: address.clone(),
            streams,
            ttl: run.ttl,
            term_ms: u64::try_from(run.term.as_millis())?,
            seed,
            server,
        };
        let mut node = Node::new(number, options, output.clone());
        node.start()?;
        nodes.push(tokio::sync::Mutex::new(node));
    }

    let begun = Instant::now();
    let faults = Faults {
        run,
        streams,
        target: Target {
            cluster: cluster.as_ref(),
            store: &store,
            ttl,
            output: &output,
            others: tokio::sync::RwLock::default(),
            long_pauses: Mutex::default(),
        },
        turns: &turns,
        begun,
        nodes: &nodes,
        state: RefCell::new(State {
            random: fastrand::Rng::with_seed(seed),
            round: Vec::new(),
            happened: needed(run),
            next_progress: begun,
        }),
    };
    let commander = Commander {
        elector: LeaderElector::new(locks).name("driver")?,
        ttl,
        output: &output,
    };
    // In this task, and so on the main thread: see `Node::start`.
    let injecting = try_join_all((0..at_once).map(|_| faults.inject()));
    try_join(injecting, Box::pin(faults.command(&commander))).await?;
    let (took, damage) = (begun.elapsed(), faults.damage());
    let State { happened, .. } = faults.state.into_inner();
    cluster.iter().for_each(Cluster::end_faults);
    end(&mut nodes, &output, streams).await?;
    drop(background);

    let (damage, problems) = ((store.tally(), damage), output.problems());
    let minimum = Minimum {
        hand_overs: run.hand_overs,
        faults: run.faults_at_least,
    };
    let report =
        output.checker(|checker| Report::new((seed, took), checker, problems, happened, damage, minimum));
    if run.json {
        println!("{}", serde_json::to_string_pretty(&report)?);
    } else {
        println!("{report}");
    }
    drop(nodes);
    let mut failures = report.failures;
    if let Some(Err(error)) = cluster.map(Cluster::stop) {
        eprintln!("soak: {error}");
        failures.push(error.to_string());
    }
    Ok(failures)
}
