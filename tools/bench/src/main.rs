//! `make bench-election`: measures leader election. In the same run, it measures other libraries and the API server alone, to compare.
//!
//! A part that does not work shows as a failed row, and the program fails at the end.
//! `docs/dev/benchmarks.md` explains the method.

mod handover;
mod limit;
mod many;
mod metrics;
mod overload;
mod report;
mod requests;
mod rivals;
mod side;
mod spread;
mod stage;

use std::{path::PathBuf, process::ExitCode};

use clap::{Args, Parser, Subcommand, ValueEnum};

use crate::{report::Report, side::Side, stage::Stage};

/// Why there is no result.
type Error = Box<dyn std::error::Error + Send + Sync>;

/// Measure leader election: hand-over, takeover after a crash, requests, memory and CPU
#[derive(Debug, Parser)]
#[command(version, args_conflicts_with_subcommands = true)]
struct Cli {
    #[command(subcommand)]
    command: Option<Command>,
    #[command(flatten)]
    options: Options,
}

#[derive(Debug, Subcommand)]
enum Command {
    /// Measure the time from SIGTERM to the first reconcile of the next leader of a controller
    Controller(rivals::controller::Options),
    /// The second process of the limit
    #[command(hide = true)]
    Follow { kubeconfig: PathBuf, lease: String },
}

#[derive(Debug, Args)]
pub(crate) struct Options {
    /// Print JSON rather than a table
    #[arg(long)]
    json: bool,
    /// Draw the figures of the part rivals into this SVG file
    #[arg(long, value_name = "FILE")]
    plot: Option<PathBuf>,
    /// Draw the takeover after a crash against the outage survived, from the part rivals, into this SVG file
    #[arg(long, value_name = "FILE")]
    plot_ttl: Option<PathBuf>,
    /// Measure only these parts, separated by commas
    #[arg(long, value_delimiter = ',', value_name = "PART")]
    only: Vec<Part>,
    /// The number of graceful hand-overs, one after the other
    #[arg(long, default_value_t = 120)]
    handovers: usize,
    /// The number of streams that a process leads when it is told to stop. This is measured 20 times
    #[arg(long, default_value_t = 16)]
    parallel: usize,
    /// The number of leaders of each library that the part rivals stops, and that it kills
    #[arg(long, default_value_t = 30)]
    pairs: u32,
    /// The number of streams while requests are counted, on three instances
    #[arg(long, default_value_t = 100)]
    streams: usize,
    /// For how many seconds requests are counted
    #[arg(long, default_value_t = 20)]
    seconds: u64,
    /// The number of streams that one process leads
    #[arg(long, default_value_t = 10_000)]
    many: usize,
    /// The number of streams that three processes compete for when they start at once
    #[arg(long, default_value_t = 1000)]
    start: usize,
    /// The requests per second that the API server handles in the parts overload and shutdown. The number of streams follows from it
    #[arg(long, default_value_t = 100, value_parser = clap::value_parser!(u32).range(1..=500))]
    capacity: u32,
}

/// The parts of the benchmark, in the order in which they run.
#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
enum Part {
    Rivals,
    Requests,
    Handover,
    Start,
    Overload,
    Shutdown,
    Many,
    Spread,
}

fn main() -> ExitCode {
    let cli = Cli::parse();
    let result = match cli.command {
        Some(Command::Controller(options)) => rivals::controller::run(&options),
        Some(Command::Follow { kubeconfig, lease }) => limit::follow(&kubeconfig, &lease),
        None => run(&cli.options),
    };
    match result {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) => {
            eprintln!("leasewarden-bench: {error}");
            ExitCode::FAILURE
        }
    }
}

fn progress(what: &str) {
    eprintln!("leasewarden-bench: {what}");
}

fn run(options: &Options) -> Result<(), Error> {
    let mut report = Report::new();
    let stage = Stage::new()?;
    let mut result = Ok(());
    for part in Part::value_variants() {
        if (options.only.is_empty() || options.only.contains(part))
            && let Err(error) = measure(*part, &stage, options, &mut report)
        {
            report.failed(format!("{part:?}"), &error);
            result = Err("a part has failed. Its row says why".into());
        }
    }
    report.print(options.json)?;
    stage.plane.stop()?;
    result
}

fn measure(part: Part, stage: &Stage, options: &Options, report: &mut Report) -> Result<(), Error> {
    match part {
        Part::Rivals => {
            let (table, trade_off) = rivals::compare(stage, options);
            let (table, trade_off) = (report.rivals.insert(table), report.trade_off.insert(trade_off));
            for (file, svg) in [
                (&options.plot, rivals::plot(table)),
                (&options.plot_ttl, trade_off.plot()),
            ] {
                if let Some(file) = file {
                    let written = std::fs::write(file, svg);
                    written.map_err(|error| format!("cannot write {}: {error}", file.display()))?;
                }
            }
            if !table.failures().is_empty() || !trade_off.is_complete() {
                return Err("not all libraries could be measured".into());
            }
        }
        Part::Requests => {
            progress("counting requests");
            let idle = requests::idle(stage, options.seconds)?;
            let ours = requests::requests(stage, Side::Ours, options, &idle)?;
            let client_go = requests::requests(stage, Side::ClientGo, options, &idle)?;
            report.requests(&ours, &client_go);
        }
        Part::Handover => {
            progress("measuring graceful hand-overs. The standbys are idle for 100 s first");
            let mut limit = limit::Limit::new(stage, "handover", options.handovers)?;
            let waiting = handover::Waiting::new(stage, options.handovers)?;
            let (ours, limit) = waiting.handovers(&mut limit)?;
            report.handovers(&limit, &ours);
            progress("measuring graceful hand-overs, many at once");
            let ours_at_once = handover::at_once(stage, Side::Ours, options.parallel, 20)?;
            let client_go = handover::at_once(stage, Side::ClientGo, options.parallel, 3)?;
            report.handovers_at_once(&limit, options.parallel, &ours_at_once, &client_go);
        }
        Part::Start => {
            progress("measuring many streams that start at once");
            report.start(&many::start(stage, options.start)?);
        }
        Part::Overload => {
            progress("measuring more streams than the API server can carry");
            report.overload(&overload::overload(stage, options.capacity)?);
        }
        Part::Shutdown => {
            progress("measuring the shutdown of a leader of many streams");
            report.shutdown(&overload::shutdown(stage, options.capacity)?);
        }
        Part::Spread => {
            progress("measuring replicas that spread their streams");
            let limit = spread::limit(stage)?;
            report.spread(&limit, &spread::spread(stage)?);
        }
        Part::Many => {
            progress("measuring many streams in one process");
            let plain = many::many(stage, options.many, false)?;
            report.many(&plain, &many::many(stage, options.many, true)?);
        }
    }
    Ok(())
}
