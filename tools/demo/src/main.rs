//! `make demo`: three workers share three streams. The demo stops one leader, kills another, and shows how long each takeover took.
//! Then a fourth worker joins, and gets its share. At last, a leader hangs and is replaced. The locks are on a
//! real Kubernetes API server, or outside Kubernetes.

mod cluster;
mod dashboard;
mod place;
mod programs;
mod store;

use std::{
    error::Error,
    process::ExitCode,
    time::{Duration, Instant},
};

use clap::Parser;
use leasewarden_controlplane::chain;
use tokio::{
    signal::unix::{SignalKind, signal},
    time::sleep,
};

use cluster::{Cluster, Leaders};
use place::{Kind, Place};
use programs::{Programs, Signal};
use store::{Store, Write};

type Result<T> = std::result::Result<T, Box<dyn Error>>;

const STREAMS: [&str; 3] = ["orders", "payments", "shipments"];
const WORKERS: [&str; 3] = ["w1", "w2", "w3"];
const NEWCOMER: &str = "w4";
const DID_NOT_START: &str = "The API server did not start, so the demo uses a lock file. For Kubernetes, correct the error above, \
                             or use your own cluster: make demo CLUSTER=current";
/// How long to wait for a condition. It takes only seconds, unless the machine is so busy that a move fails, and is tried again later.
const LIMIT: Duration = Duration::from_secs(300);

/// See leaders elected, killed and replaced
#[derive(Parser)]
struct Cli {
    /// Use the cluster of your kubeconfig, in a new namespace that is deleted at the end
    #[arg(long)]
    current_cluster: bool,
    /// Keep the locks outside Kubernetes
    #[arg(long, conflicts_with = "current_cluster")]
    store: Option<Kind>,
    /// Leave everything running at the end, until you press Ctrl-C
    #[arg(long)]
    keep: bool,
    /// A line for the last screen, which says how to get the demo on Kubernetes
    #[arg(long, hide = true)]
    hint: Option<String>,
}

#[tokio::main]
async fn main() -> ExitCode {
    match run(Cli::parse()).await {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) => {
            eprintln!("demo: {}", chain(&*error));
            ExitCode::FAILURE
        }
    }
}

async fn run(mut cli: Cli) -> Result<()> {
    let cluster = match cli.store {
        Some(_) => None,
        None if cli.current_cluster => Some(Cluster::start(true).await?),
        None => match Cluster::start(false).await {
            Ok(cluster) => Some(cluster),
            Err(error) => {
                eprintln!("demo: {}\n{DID_NOT_START}", chain(&*error));
                cli.hint = Some(DID_NOT_START.to_owned());
                None
            }
        },
    };
    // From here on, there is something to clean up after Ctrl-C.
    let mut terminate = signal(SignalKind::terminate())?;
    let mut stop = std::pin::pin!(async {
        tokio::select! {
            _ = terminate.recv() => {}
            _ = tokio::signal::ctrl_c() => {}
        }
    });
    let result = async {
        let mut demo = Demo::start(cluster.as_ref(), cli.store).await?;
        // It starts before the story, so that its time line has the takeovers in each store.
        let mut address = None;
        if cli.keep {
            address = Some(dashboard::start(&demo.place, &mut demo.programs).await?);
        }
        tokio::select! {
            result = demo.tell() => result.inspect_err(|_| demo.programs.print_logs())?,
            () = &mut stop => return Err("stopped".into()),
        }
        if let Some(hint) = &cli.hint {
            println!("\n{hint}");
        }
        if let Some(address) = address {
            println!("\nSee the leaders in your browser: {address}");
            demo.print_what_to_try();
            stop.await;
        } else {
            print_next_command()?;
        }
        Ok(())
    };
    let result = result.await;
    if let Some(cluster) = cluster {
        cluster.clean_up().await?;
    }
    result
}

fn print_next_command() -> Result<()> {
    let program = std::env::current_exe()?.with_file_name("leasewarden");
    let program = program.strip_prefix(std::env::current_dir()?).unwrap_or(&program);
    if !cfg!(target_os = "linux") {
        println!("\nNext, follow docs/python.md, docs/nodejs.md or docs/java.md with this server:\n");
        println!("  {} serve --store local", program.display());
        return Ok(());
    }
    println!("\nNext, run this in two terminals, and press Ctrl-C in the one that prints the time:\n");
    println!(
        "  {} run orders --store local -- sh -c 'while date; do sleep 1; done'",
        program.display()
    );
    Ok(())
}

struct Demo<'a> {
    place: Place<'a>,
    programs: Programs,
    store: Store,
    store_address: String,
    began: Instant,
}

impl<'a> Demo<'a> {
    async fn start(cluster: Option<&'a Cluster>, store: Option<Kind>) -> Result<Self> {
        let mut programs = Programs::new(cluster.and_then(Cluster::kubeconfig))?;
        let place = Place::start(cluster, store, &mut programs).await?;
        let store = Store::default();
        let mut demo = Self {
            place,
            programs,
            store_address: store.serve().await?.to_string(),
            store,
            began: Instant::now(),
        };
        for (nth, worker) in WORKERS.into_iter().enumerate() {
            // Each worker gets the streams in another order.
            demo.start_worker(worker, nth)?;
        }
        Ok(demo)
    }

    fn start_worker(&mut self, worker: &str, first_stream: usize) -> Result<()> {
        let streams = STREAMS.into_iter().cycle().skip(first_stream).take(STREAMS.len());
        let arguments: Vec<_> = [self.place.for_worker(), &self.store_address]
            .into_iter()
            .chain(streams)
            .collect();
        self.programs.start(worker, "examples/worker", &arguments)
    }

    async fn tell(&mut self) -> Result<()> {
        self.say("started the workers w1, w2 and w3. Each of them can lead every stream");
        // The workers start their streams one after another, and then show up as standbys.
        sleep(Duration::from_millis(2500)).await;
        let shown = self.until("every stream is led", |demo, shown| {
            STREAMS.iter().all(|stream| demo.is_shown(stream, shown))
        });
        let shown = shown.await?;
        println!("\n$ {}\n{shown}", self.place.command());

        let stopped = self.leader("orders")?;
        self.replace(&stopped, Signal::Terminate, "stopped").await?;
        if !self.programs.wait(stopped.worker())?.success() {
            return Err(format!("{} did not exit with 0", stopped.worker()).into());
        }

        let crashed = self.leader("orders")?;
        let interrupted = self.led_by(crashed.worker());
        self.replace(&crashed, Signal::Kill, "killed").await?;
        let late = format!("WRITE orders {} {} 1", crashed.instance, crashed.token);
        let refusal = self.store.answer(&late);
        if refusal.parse::<u64>().is_ok() {
            return Err("the store accepted a write of a former leader".into());
        }
        self.say(&format!(
            "  a late write of {} was refused: {refusal}",
            crashed.worker()
        ));
        let shown = self.place.leaders().await?.to_string();
        println!("\n$ {}\n{shown}", self.place.command());

        self.join().await?;
        self.hang(&interrupted).await?;

        let shown = self.until("every stream is healthy", |demo, shown| {
            shown.healthy() == STREAMS.len() && STREAMS.iter().all(|stream| demo.is_shown(stream, shown))
        });
        let shown = shown.await?;
        println!("\n$ {}\n{shown}", self.place.command());

        let mut all_right = true;
        for stream in STREAMS {
            let summary = self.store.summary(stream);
            all_right &= summary.problems.is_empty();
            println!("{summary}");
        }
        if !all_right {
            return Err("two leaders were at work at once".into());
        }
        println!(
            "\nEach number was written once and in order, so there was never more than one leader at work."
        );
        Ok(())
    }

    /// Ends a leader, and waits until others lead what it led.
    async fn replace(&mut self, leader: &Write, signal: Signal, how: &str) -> Result<()> {
        let worker = leader.worker();
        let led = self.led_by(worker);
        let ended = Instant::now();
        self.programs.signal(worker, signal)?;
        let streams: Vec<_> = led.iter().map(|last| last.stream.as_str()).collect();
        self.say(&format!(
            "{how} {worker} ({signal}), which led {}",
            streams.join(" and ")
        ));
        self.until_taken_over(&led, ended).await
    }

    /// Lets the work of a leader hang, and waits until its watchdog has made room for another.
    async fn hang(&mut self, interrupted: &[Write]) -> Result<()> {
        // A second failure in a row would make a stream `Failing` for a minute.
        let has_crashed = |last: &Write| interrupted.iter().any(|write| write.stream == last.stream);
        let leaders = STREAMS.into_iter().filter_map(|stream| self.store.last(stream));
        let leader = leaders.min_by_key(has_crashed).ok_or("nobody leads")?;
        let hung = Instant::now();
        self.store.hang(&leader.stream);
        self.say(&format!(
            "{} hangs in a write to {}, but still renews its lock. Its watchdog allows 4 s without progress",
            leader.worker(),
            leader.stream
        ));
        self.until_taken_over(&[leader], hung).await
    }

    /// Waits until each of these writes has a successor, and says how long after `ended` that came.
    async fn until_taken_over(&mut self, led: &[Write], ended: Instant) -> Result<()> {
        self.until("another worker leads", |demo, shown| {
            led.iter()
                .all(|last| demo.successor(last).is_some() && demo.is_shown(&last.stream, shown))
        })
        .await?;
        for last in led {
            if let Some(next) = self.successor(last) {
                let took = next.at.saturating_duration_since(ended).as_secs_f64();
                self.say(&format!(
                    "  {} took over {} after {took:.1} s",
                    next.worker(),
                    last.stream
                ));
            }
        }
        Ok(())
    }

    /// Starts another worker, and waits until it has its share.
    async fn join(&mut self) -> Result<()> {
        let started = Instant::now();
        self.start_worker(NEWCOMER, 0)?;
        self.say(&format!(
            "started {NEWCOMER}. A new replica waits for two TTLs (10 s), and then claims its share"
        ));
        self.until("the new worker has its share", |demo, shown| {
            (1..STREAMS.len()).contains(&demo.led_by(NEWCOMER).len())
                && STREAMS.iter().all(|stream| demo.is_shown(stream, shown))
        })
        .await?;
        if let Some(first) = self.store.first(|write| write.worker() == NEWCOMER) {
            let took = first.at.saturating_duration_since(started).as_secs_f64();
            self.say(&format!(
                "  {NEWCOMER} got its share after {took:.1} s: it leads {}",
                first.stream
            ));
        }
        Ok(())
    }

    /// The last write to each stream that this worker leads.
    fn led_by(&self, worker: &str) -> Vec<Write> {
        let last = STREAMS.into_iter().filter_map(|stream| self.store.last(stream));
        last.filter(|last| last.worker() == worker).collect()
    }

    fn leader(&self, stream: &str) -> Result<Write> {
        self.store
            .last(stream)
            .ok_or_else(|| format!("nobody leads {stream}").into())
    }

    /// The first write of a later leader.
    fn successor(&self, before: &Write) -> Option<Write> {
        self.store
            .first(|write| write.stream == before.stream && write.token > before.token)
    }

    /// Whether the user sees the leader that writes to the store.
    fn is_shown(&self, stream: &str, shown: &Leaders) -> bool {
        let last = self.store.last(stream);
        last.is_some_and(|last| shown.shows(stream, &last.instance, last.token))
    }

    async fn until(&mut self, what: &str, holds: impl Fn(&Self, &Leaders) -> bool) -> Result<Leaders> {
        let began = Instant::now();
        loop {
            self.programs.check()?;
            let shown = self.place.leaders().await?;
            if holds(self, &shown) {
                return Ok(shown);
            }
            if began.elapsed() > LIMIT {
                return Err(format!("gave up after waiting {} s until {what}", LIMIT.as_secs()).into());
            }
            sleep(Duration::from_millis(500)).await;
        }
    }

    fn say(&self, text: &str) {
        println!("[{:4.1} s] {text}", self.began.elapsed().as_secs_f64());
    }

    fn print_what_to_try(&self) {
        println!(
            "\nEverything is still running. Press Ctrl-C to stop it. Until then, try in another terminal:\n"
        );
        self.place.print_what_to_try();
    }
}
