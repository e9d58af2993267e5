//! The options, the order of the measurements, and their tables.

use std::{fmt, path::PathBuf, time::Duration};

use clap::Args;
use serde::Serialize;

use super::{
    footprint::{self, Footprint},
    foreign, latency, opt_in, pods,
    stage::Stage,
    takeover::Takeover,
};
use crate::{progress, stats::Summary};

#[derive(Debug, Clone, Args)]
#[allow(clippy::struct_excessive_bools, reason = "switches of a command line")]
pub(crate) struct Options {
    /// Print JSON rather than tables
    #[arg(long)]
    pub(crate) json: bool,
    /// Measure this `leasewarden` binary instead, such as that of the previous release
    #[arg(long)]
    pub(crate) program: Option<PathBuf>,
    /// Leases that are held and renewed while changes of leadership are timed
    #[arg(long, default_value_t = 1000)]
    pub(crate) streams: usize,
    /// Changes of leadership per second
    #[arg(long, default_value_t = 20)]
    pub(crate) transitions: u32,
    /// How many seconds each measurement takes
    #[arg(long, default_value_t = 60)]
    pub(crate) seconds: u64,
    /// Leases that are held and renewed while memory and CPU are measured. 0 skips that
    #[arg(long, default_value_t = 10_000)]
    pub(crate) leases: usize,
    /// Let those Leases have no reports of their work, as with other tools
    #[arg(long)]
    pub(crate) without_reports: bool,
    /// The TTL of all Leases, in seconds
    #[arg(long, default_value_t = 60)]
    pub(crate) ttl: u64,
    /// Pods that the operator watches while the memory for crash takeover is measured. 0 skips that
    #[arg(long, default_value_t = 10_000)]
    pub(crate) pods: usize,
    /// Measure only the memory for crash takeover
    #[arg(long)]
    pub(crate) only_pods: bool,
    /// Namespaces that opt in to crash takeover, and share as many Pods as --pods says. As many others ask for it without a binding. 0 skips that
    #[arg(long, default_value_t = 200)]
    pub(crate) namespaces: usize,
    /// Measure only those namespaces
    #[arg(long)]
    pub(crate) only_namespaces: bool,
    /// Measure only --all-leases, beside these numbers of other tools' elections, such as 50,500
    #[arg(long, value_delimiter = ',')]
    pub(crate) only_foreign: Vec<usize>,
    /// Node heartbeats for --only-foreign
    #[arg(long, default_value_t = 5000)]
    pub(crate) nodes: usize,
}

impl Options {
    pub(crate) fn ttl(&self) -> Duration {
        Duration::from_secs(self.ttl)
    }

    pub(crate) fn window(&self) -> Duration {
        Duration::from_secs(self.seconds)
    }
}

/// Why there is no result.
#[derive(Debug, thiserror::Error)]
pub(crate) enum Error {
    #[error(transparent)]
    ControlPlane(#[from] leasewarden_controlplane::Error),
    #[error(transparent)]
    Kube(#[from] kube::Error),
    #[error(transparent)]
    Io(#[from] std::io::Error),
    #[error(transparent)]
    Lock(#[from] leasewarden::LockError),
    #[error(transparent)]
    Input(#[from] leasewarden::lock::InvalidInput),
    #[error(transparent)]
    Service(#[from] leasewarden::lease::ConnectError),
    #[error("{0}")]
    Failed(String),
}

#[derive(Debug, Serialize)]
struct Report {
    /// From when the Lease's write is sent until the status that shows it arrives, in seconds.
    latency: Summary,
    /// The same without the operator, with only the requests that this needs.
    bare: Summary,
    /// Changes of leadership per second.
    rate: f64,
    /// Renewals per second at the same time.
    renewals: f64,
    /// The operator's memory and CPU at the same time.
    beside: Footprint,
    many: Option<Footprint>,
    takeover: Option<Takeover>,
    pods: Option<pods::Memory>,
    opt_in: Option<opt_in::Report>,
}

#[tokio::main(flavor = "multi_thread", worker_threads = 2)]
pub(crate) async fn run(options: &Options) -> Result<(), crate::Error> {
    if options.only_pods {
        print(options, &only_pods(options).await?)
    } else if options.only_namespaces {
        print(options, &opt_in::measure(options).await?)
    } else if !options.only_foreign.is_empty() {
        print(options, &foreign::measure(options).await?)
    } else {
        print(options, &measure(options).await?)
    }
}

fn print(options: &Options, report: &(impl Serialize + fmt::Display)) -> Result<(), crate::Error> {
    if options.json {
        println!("{}", serde_json::to_string_pretty(report)?);
    } else {
        print!("{report}");
    }
    Ok(())
}

async fn only_pods(options: &Options) -> Result<pods::Memory, Error> {
    let stage = Stage::new(options).await?;
    let memory = pods::measure(&stage, options.pods).await?;
    stage.end().await?;
    Ok(memory)
}

async fn measure(options: &Options) -> Result<Report, Error> {
    let stage = Stage::new(options).await?;
    progress("measuring the time from a change of leadership to its status");
    let truth = latency::measure(&stage, options).await?;
    let (many, takeover) = if options.leases == 0 {
        (None, None)
    } else {
        progress("measuring memory and CPU with many Leases");
        let (many, takeover) = footprint::measure(&stage, options).await?;
        (Some(many), Some(takeover))
    };
    let pods = match options.pods {
        0 => None,
        pods => Some(pods::measure(&stage, pods).await?),
    };
    stage.end().await?;
    let opt_in = match options.namespaces {
        0 => None,
        _ => Some(opt_in::measure(options).await?),
    };
    Ok(Report {
        latency: truth.latency,
        bare: truth.bare,
        rate: truth.rate,
        renewals: truth.renewals,
        beside: truth.beside,
        many,
        takeover,
        pods,
        opt_in,
    })
}

impl fmt::Display for Report {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let ms = |seconds: f64| format!("{:.0} ms", seconds * 1000.0);
        let (ours, bare) = (&self.latency, &self.bare);
        writeln!(
            f,
            "{} changes, {:.1} per second, beside {:.0} renewals per second.\n",
            ours.n, self.rate, self.renewals
        )?;
        writeln!(
            f,
            "| from a change of leadership to its status | the operator | bare writes and watches | ratio |\n|---|---|---|---|"
        )?;
        for (what, ours, bare) in [
            ("median", ours.median, bare.median),
            ("99th percentile", ours.p99, bare.p99),
            ("longest", ours.worst, bare.worst),
        ] {
            writeln!(f, "| {what} | {} | {} | {:.1} |", ms(ours), ms(bare), ours / bare)?;
        }
        writeln!(f, "\n| the operator | Leases | |\n|---|---|---|")?;
        for footprint in std::iter::once(&self.beside).chain(&self.many) {
            writeln!(f, "{footprint}")?;
        }
        if let (Some(many), Some(Takeover { ended, killed })) = (&self.many, &self.takeover) {
            writeln!(
                f,
                "\n| longest time from a change of leadership to its status, {} Leases | |\n|---|---|",
                many.leases
            )?;
            writeln!(f, "| after a replica was stopped | {} |", ms(*ended))?;
            writeln!(f, "| after a replica was killed (TTL 15 s) | {killed:.1} s |")?;
        }
        self.pods.iter().try_for_each(|pods| write!(f, "\n{pods}"))?;
        self.opt_in.iter().try_for_each(|opt_in| write!(f, "\n{opt_in}"))
    }
}
