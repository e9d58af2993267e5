//! `leasewarden-elector`: a program that embeds Leasewarden as the documentation says, and prints what happens in the format of
//! `leasewarden_harness::electors`. `clientgo-elector` does the same for client-go, and has the same options where it can.
//!
//! On SIGTERM, its work ends, the locks are released, and it exits with 0. When its standard input is closed, the program that
//! started it is gone, and it exits without a release.
//!
//! This is a separate binary because its resident memory is compared with that of the small programs in `tools/rivals`. As a
//! subcommand of `leasewarden-bench`, it would also load parts of the database drivers and of all benchmarks.
//!
//! `hack/released.sh elector` also compiles this file with the library of the previous release. So it uses no other package of the workspace.

use std::{
    error::Error,
    io::{Read as _, Write as _},
    path::PathBuf,
    sync::Arc,
    time::{Duration, Instant},
};

use clap::Parser;
use kube::config::{KubeConfigOptions, Kubeconfig};
use leasewarden::{
    LeaderElector, Leadership, LeaseLockService, LockError, Ttl,
    election::{DeploymentMode, ElectionEvent, LeaderElectionCoordinator},
    lock::Operation,
};
use rustix::time::{ClockId, clock_gettime};
use serde_json::json;
use tokio::signal::unix::{SignalKind, signal};

/// Longer than a shutdown takes, even on a busy machine.
const LIMIT: Duration = Duration::from_secs(60);

#[cfg(target_os = "linux")]
const CLOCK: ClockId = ClockId::Boottime;
#[cfg(not(target_os = "linux"))]
const CLOCK: ClockId = ClockId::Monotonic;

/// Competes for Leases and prints what happens
#[derive(Debug, Parser)]
struct Options {
    /// The kubeconfig
    #[arg(long)]
    kubeconfig: PathBuf,
    /// The namespace of the Leases
    #[arg(long)]
    namespace: String,
    /// The names of the Leases, separated by commas
    #[arg(long, value_delimiter = ',', required = true)]
    lease: Vec<String>,
    /// Compete for this many Leases, whose names are the given one and a number
    #[arg(long)]
    count: Option<usize>,
    /// The holder's name
    #[arg(long)]
    id: String,
    /// How long a lock stays held after the leader crashed
    #[arg(long, default_value_t = 15)]
    ttl: u64,
    /// Spread the streams over the instances
    #[arg(long)]
    spread: bool,
    /// Let the work handle an event at this interval
    #[arg(long)]
    tick_ms: Option<u64>,
    /// Set a watchdog of this many seconds, and show progress with each event
    #[arg(long, requires = "tick_ms")]
    watchdog: Option<u64>,
    /// Let the work hang after this time. It prints its last event as an effect
    #[arg(long, requires = "tick_ms")]
    hang_after_ms: Option<u64>,
    /// Hang by blocking the thread
    #[arg(long, requires = "hang_after_ms")]
    block: bool,
    /// Write the library's warnings to this file
    #[arg(long)]
    log: Option<PathBuf>,
}

/// Nanoseconds on the clock of `leasewarden_harness::now`.
fn now() -> i64 {
    let time = clock_gettime(CLOCK);
    time.tv_sec * 1_000_000_000 + time.tv_nsec
}

/// Each line is one write, so what was printed before a SIGKILL is complete.
fn print(event: &str, id: &str, lease: &str, leader: &str) {
    let line = json!({"at": now(), "event": event, "id": id, "lease": lease, "leader": leader});
    let written = std::io::stdout().write_all(format!("{line}\n").as_bytes());
    if written.is_err() {
        // An error means that nobody reads the output any more.
        std::process::exit(1);
    }
}

#[tokio::main(flavor = "current_thread")]
async fn main() -> Result<(), Box<dyn Error>> {
    let options = Options::parse();
    if let Some(log) = &options.log {
        let log = std::fs::File::create(log)?;
        tracing_subscriber::fmt()
            .with_env_filter("warn")
            .with_writer(log)
            .init();
    }
    std::thread::spawn(|| {
        let _ = std::io::stdin().read_to_end(&mut Vec::new());
        std::process::exit(3);
    });
    let mut terminate = signal(SignalKind::terminate())?;
    let kubeconfig = Kubeconfig::read_from(&options.kubeconfig)?;
    let config = kube::Config::from_custom_kubeconfig(kubeconfig, &KubeConfigOptions::default()).await?;
    let locks = LeaseLockService::builder(config)
        .namespace(options.namespace)
        .build()?;
    let id: Arc<str> = options.id.into();
    let listener = Arc::clone(&id);
    let mut elector = LeaderElector::new(locks)
        .name(&id)?
        .ttl(Ttl::new(Duration::from_secs(options.ttl))?)
        .on_event(move |event| print_request(&listener, event));
    if let Some(watchdog) = options.watchdog {
        elector = elector.watchdog(Duration::from_secs(watchdog))?;
    }
    let ticks = options.tick_ms.map(|every| {
        Arc::new(Ticks {
            every: Duration::from_millis(every),
            show_progress: options.watchdog.is_some(),
            hang_after: options.hang_after_ms.map_or(Duration::MAX, Duration::from_millis),
            block: options.block,
        })
    });
    let leases = match options.count {
        Some(count) => (0..count).map(|n| format!("{}-{n}", options.lease[0])).collect(),
        None => options.lease,
    };
    let mut coordinator = LeaderElectionCoordinator::new(elector);
    if options.spread {
        coordinator = coordinator.spread();
    }
    for lease in leases {
        let (id, ticks) = (Arc::clone(&id), ticks.clone());
        coordinator.register(&lease, DeploymentMode::SingleLeader, move |leadership| {
            let work = Work::begin(Arc::clone(&id), leadership);
            let ticks = ticks.clone();
            async move {
                match ticks {
                    Some(ticks) => work.tick(&ticks).await,
                    None => work.leadership.stop_requested().await,
                }
            }
        })?;
    }
    print("ready", &id, "", "");
    coordinator.start_all()?;
    terminate.recv().await;
    coordinator.shutdown(LIMIT).await?;
    Ok(())
}

/// The events that the work handles.
struct Ticks {
    every: Duration,
    show_progress: bool,
    hang_after: Duration,
    block: bool,
}

/// Prints when work begins and ends.
struct Work {
    id: Arc<str>,
    leadership: Leadership,
}

impl Work {
    fn begin(id: Arc<str>, leadership: Leadership) -> Self {
        print("elected", &id, leadership.stream().as_str(), "");
        Self { id, leadership }
    }

    async fn tick(&self, ticks: &Ticks) {
        let begun = Instant::now();
        while begun.elapsed() < ticks.hang_after {
            tokio::time::sleep(ticks.every).await;
            if self.leadership.is_stop_requested() {
                return;
            }
            if ticks.show_progress {
                self.leadership.progress();
            }
        }
        print("effect", &self.id, self.leadership.stream().as_str(), "");
        if ticks.block {
            std::thread::sleep(Duration::MAX);
        }
        std::future::pending::<()>().await;
    }
}

impl Drop for Work {
    fn drop(&mut self) {
        print("ended", &self.id, self.leadership.stream().as_str(), "");
    }
}

/// Prints renewals, and who leads when this process does not.
fn print_request(id: &str, event: &ElectionEvent) {
    match event {
        ElectionEvent::Request {
            stream,
            operation: Operation::Renew,
            error: None,
            ..
        } => print("renewed", id, stream.as_str(), ""),
        ElectionEvent::Request {
            stream,
            operation: Operation::Acquire,
            error: Some(LockError::Held { holder, .. }),
            ..
        } => print("leader", id, stream.as_str(), holder),
        _ => {}
    }
}
