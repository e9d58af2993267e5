//! `make bench`: each benchmark is a subcommand. `docs/dev/benchmarks.md` explains the methods.
//!
//! Each subcommand starts its own runtime, because the number of threads is part of what it measures.

mod change_streams;
mod clients;
mod controller;
mod election;
mod operator;
mod parts;
mod process;
mod setup;
mod stats;
mod stores;

use std::{path::PathBuf, process::ExitCode};

use clap::{CommandFactory as _, Parser, Subcommand};

/// Why there is no result.
type Error = Box<dyn std::error::Error + Send + Sync>;

/// Measure Leasewarden. Choose a benchmark with `make bench ARGS='BENCHMARK [OPTIONS]'`
#[derive(Debug, Parser)]
#[command(version, disable_help_subcommand = true)]
#[command(subcommand_value_name = "BENCHMARK", subcommand_help_heading = "Benchmarks")]
struct Cli {
    #[command(subcommand)]
    command: Option<Command>,
}

#[derive(Debug, Subcommand)]
enum Command {
    /// Hand-over, takeover, requests, memory and CPU. Includes rivals and spread
    Election(election::Options),
    /// Leader election beside other libraries. Draws the plots of the docs
    Rivals(election::RivalsOptions),
    /// From SIGTERM or an outage to a controller's next reconcile, beside other libraries
    Controller(election::controller::Options),
    /// Stable leaders on an API server with too little capacity, beside client-go
    Capacity(election::capacity::Options),
    /// How soon streams are led again after a stall of the API server, beside the previous release and client-go
    Stall(election::stall::Options),
    /// Replicas that spread their streams
    Spread {
        /// Print JSON rather than a table
        #[arg(long)]
        json: bool,
    },
    /// A follower of a change stream, and a replay of dead letters, beside the driver's bare loop
    ChangeStreams(change_streams::Options),
    /// A change stream in 1, 2 and 4 parts, with a handler that waits
    Parts(parts::Options),
    /// How soon the dashboard shows many streams. Needs Chromium
    Dashboard(stores::dashboard::Options),
    /// How quickly the operator updates statuses, and its memory and CPU
    Operator(operator::Options),
    /// Each store: locks per second, many streams, and the memory of `status`
    Stores(stores::Options),
    /// The CPU time of `run` beside many other Leases
    Beside(stores::beside::Options),
    /// A plain lock through each client of `serve`, beside bare requests and other libraries
    Clients(clients::Options),
    /// Crashes on a real node, beside client-go and kube-lease-manager. Needs root
    ///
    /// Environment variables set the size. The defaults are `SAMPLES=8`, and with the operator, `TTLS='15 300'` and `KILLS=15`.
    Crash,
    /// The second process of the limit
    #[command(hide = true)]
    Follow { kubeconfig: PathBuf, lease: String },
    /// Run a controller with warm standbys, and print what happens
    #[command(hide = true)]
    Reconcile(controller::Options),
}

fn main() -> ExitCode {
    match run(Cli::parse()) {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) => {
            eprintln!("leasewarden-bench: {error}");
            let causes = std::iter::successors(error.source(), |cause| cause.source());
            causes.for_each(|cause| eprintln!("  caused by: {cause}"));
            ExitCode::FAILURE
        }
    }
}

fn run(cli: Cli) -> Result<(), Error> {
    let Some(command) = cli.command else {
        return Ok(Cli::command().print_help()?);
    };
    match command {
        Command::Election(options) => election::run(&options),
        Command::Rivals(options) => election::run_rivals(&options),
        Command::Controller(options) => election::controller::run(&options),
        Command::Capacity(options) => election::capacity::run(&options),
        Command::Stall(options) => election::stall::run(&options),
        Command::Spread { json } => election::run_spread(json),
        Command::ChangeStreams(options) => change_streams::run(&options),
        Command::Parts(options) => parts::run(&options),
        Command::Dashboard(options) => stores::dashboard::run(&options),
        Command::Operator(options) => operator::run(&options),
        Command::Stores(options) => stores::run(&options),
        Command::Beside(options) => stores::beside::run(&options),
        Command::Clients(options) => clients::run(&options),
        Command::Crash => crash(),
        Command::Follow { kubeconfig, lease } => election::follow(&kubeconfig, &lease),
        Command::Reconcile(options) => controller::run(options),
    }
}

/// This benchmark is a test target in `tests/e2e`, because it needs the node of those tests.
fn crash() -> Result<(), Error> {
    // Otherwise make inherits `ARGS=crash` from `make bench`, and filters the tests by it.
    setup::run(std::process::Command::new("make").args(["e2e", "SUITE=bench_crash", "ARGS="]))
}

fn progress(what: &str) {
    eprintln!("leasewarden-bench: {what}");
}
