//! `make soak`: many processes lead many streams on a real API server, under random faults of every kind. A checker then looks for
//! two leaders at once, and for lost or doubled work.

mod checker;
mod client;
mod cluster;
mod commands;
mod driver;
mod evidence;
mod faults;
mod node;
mod process;
mod report;
mod server;
mod store;
mod streams;
mod work;

use std::{path::PathBuf, process::ExitCode, time::Duration};

use clap::{Args, Parser, Subcommand};
use tokio::signal::unix::{SignalKind, signal};

/// Why it ended without a result.
type Error = Box<dyn std::error::Error + Send + Sync>;

/// Leaders under random faults on a real API server.
///
/// Starts etcd, kube-apiserver and NODES processes. Each process competes for all STREAMS through a proxy of its own. Leaders hand
/// over. Processes are paused and killed, connections are cut, requests and replies are lost, delayed or refused, the API server is
/// killed, and Leases are edited and deleted. Work stalls until the watchdog ends it, and a blocked thread then writes too late.
/// Every leader writes to a store that checks fencing tokens, and to one that does not.
/// Further streams are spread, transferred and paused, beside one more process that runs the previous release.
/// Two processes of `serve --spread` have services, and jobs and plain locks that ignore stop requests.
///
/// It fails if two processes led a stream at once, if a token did not rise, if a paused stream was led, if a stream stayed without
/// a leader, if a job or a plain lock was spread or cut short by a command, or if work was lost or doubled in the store that checks
/// tokens. It also fails if it proves too little: too few hand-overs, faults, moves, jobs or plain locks, or no damage in the store
/// that does not check tokens.
#[derive(Debug, Parser)]
#[command(name = "leasewarden-soak", version, args_conflicts_with_subcommands = true)]
struct Cli {
    #[command(subcommand)]
    command: Option<Command>,
    #[command(flatten)]
    run: Run,
}

#[derive(Debug, Subcommand)]
enum Command {
    /// One of the processes. The driver starts it.
    #[command(hide = true)]
    Node { options: String },
}

/// How long, and how much.
#[derive(Debug, Clone, Args)]
pub(crate) struct Run {
    /// Repeat the random choices of an earlier run. Their timing still depends on the machine. Default: a random seed, which is
    /// printed
    #[arg(long)]
    seed: Option<u64>,
    /// Keep the locks in a store that nothing else uses, in place of Leases: `local:FILE`, `redis://HOST` or
    /// `mongodb://HOST/DATABASE`. Then the only faults are pauses, kills and stalls
    #[arg(long, value_name = "URL")]
    store: Option<String>,
    /// Run for at least this long
    #[arg(long = "for", value_parser = humantime::parse_duration, default_value = "2m", value_name = "TIME")]
    at_least: Duration,
    /// Run until leadership has passed this many times from one process to another
    #[arg(long, default_value_t = 100, value_name = "N")]
    hand_overs: u64,
    /// Run until each kind of fault and move was seen to take effect this many times
    #[arg(long, default_value_t = 2, value_name = "N")]
    faults_at_least: u64,
    /// Stop after this long. The run fails if it has not done all of the above by then
    #[arg(long, value_parser = humantime::parse_duration, default_value = "6h", value_name = "TIME")]
    at_most: Duration,
    /// The number of streams whose leaders hand over by themselves
    #[arg(long, default_value_t = 24)]
    streams: usize,
    /// Spread 5 × N more streams. 2 × N of them are also transferred and paused, and the previous release competes for half of those.
    /// Another 2 × N have jobs and plain locks. 0 leaves all this out
    #[arg(long, default_value_t = 2, value_name = "N")]
    spread: usize,
    /// The number of processes
    #[arg(long, default_value_t = 4)]
    nodes: usize,
    /// The TTL in seconds
    #[arg(long, default_value_t = 4)]
    ttl: u64,
    /// How long a process leads before it hands over, on average
    #[arg(long, value_parser = humantime::parse_duration, default_value = "3s", value_name = "TIME")]
    term: Duration,
    /// How many faults may happen at once, each to another process
    #[arg(long, default_value_t = 2, value_name = "N")]
    at_once: usize,
    /// The pause after a fault, on average
    #[arg(long, value_parser = humantime::parse_duration, default_value = "500ms", value_name = "TIME")]
    quiet: Duration,
    /// Where to keep the evidence of a run that does not pass
    #[arg(long, default_value = "target/soak", value_name = "FOLDER")]
    keep: PathBuf,
    /// Print the report as JSON
    #[arg(long)]
    json: bool,
}

fn main() -> ExitCode {
    // See `Server::Current`.
    if std::env::args_os()
        .nth(1)
        .is_some_and(|command| command == "serve")
    {
        // `ps` would show "exe".
        let _ = rustix::thread::set_name(c"soak-serve");
        return leasewarden::cli::main();
    }
    match start(Cli::parse()) {
        Ok(code) => code,
        Err(error) => {
            eprintln!("soak: {error}");
            ExitCode::FAILURE
        }
    }
}

fn start(cli: Cli) -> Result<ExitCode, Error> {
    let options = cli
        .command
        .map(|Command::Node { options }| serde_json::from_str(&options));
    let options = options.transpose()?;
    if let Some(options) = &options {
        // Before there are other threads: it sets the name of this one.
        node::end_with_driver(options)?;
    }
    let runtime = tokio::runtime::Builder::new_multi_thread()
        .worker_threads(if options.is_some() { 1 } else { 2 })
        .enable_all()
        .build()?;
    let code = runtime.block_on(async {
        if let Some(options) = options {
            node::run(options).await?;
            return Ok(ExitCode::SUCCESS);
        }
        let mut terminate = signal(SignalKind::terminate())?;
        let interrupted = async {
            tokio::select! {
                _ = tokio::signal::ctrl_c() => ExitCode::from(130),
                _ = terminate.recv() => ExitCode::from(143),
            }
        };
        driver::run(cli.run, interrupted).await
    });
    runtime.shutdown_background();
    code
}
