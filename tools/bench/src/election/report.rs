//! The report: tables in Markdown, as `docs/dev/benchmarks.md` shows them, or JSON.

use serde::Serialize;

use super::{
    handover::AtOnce,
    many::{Many, Start, TTL},
    overload::{Overload, Shutdown},
    requests::Requests,
    rivals::{Table, TradeOff},
    spread::Spread,
};
use crate::{Error, stats::Summary};

#[derive(Serialize)]
pub(crate) struct Report {
    machine: String,
    load_before: String,
    pub(crate) rivals: Option<Table>,
    pub(crate) trade_off: Option<TradeOff>,
    rows: Vec<Row>,
}

#[derive(Default, Serialize)]
struct Row {
    what: String,
    ours: String,
    client_go: String,
    /// Whether the measurement did not work. Then `ours` says why.
    failed: bool,
}

fn with_ratio(seconds: f64, limit: &Summary) -> String {
    format!("{} ({:.1} × the baseline)", time(seconds), seconds / limit.median)
}

impl Report {
    pub(crate) fn new() -> Self {
        Self {
            machine: machine(),
            load_before: load(),
            rivals: None,
            trade_off: None,
            rows: Vec::new(),
        }
    }

    fn row(&mut self, what: impl Into<String>, ours: String) {
        self.beside_client_go(what, ours, String::new());
    }

    fn beside_client_go(&mut self, what: impl Into<String>, ours: String, client_go: String) {
        self.rows.push(Row {
            what: what.into(),
            ours,
            client_go,
            failed: false,
        });
    }

    pub(crate) fn failed(&mut self, what: String, error: &Error) {
        self.rows.push(Row {
            what,
            ours: error.to_string().replace(['\n', '|'], " "),
            failed: true,
            ..Row::default()
        });
    }

    pub(crate) fn handovers(&mut self, limit: &Summary, ours: &Summary) {
        self.row(
            "The baseline: write, watch event, write; median",
            time(limit.median),
        );
        self.row("The baseline, 99th percentile", with_ratio(limit.p99, limit));
        self.row(
            format!("Graceful hand-over, median of {}", ours.n),
            with_ratio(ours.median, limit),
        );
        self.row("Graceful hand-over, 99th percentile", with_ratio(ours.p99, limit));
    }

    pub(crate) fn handovers_at_once(
        &mut self,
        limit: &Summary,
        streams: usize,
        ours: &AtOnce,
        client_go: &AtOnce,
    ) {
        self.beside_client_go(
            format!("Graceful hand-over from a leader of {streams} streams, median"),
            with_ratio(ours.each.median, limit),
            time(client_go.each.median),
        );
        self.beside_client_go(
            format!("From SIGTERM until all {streams} have a new leader, median"),
            time(ours.all.median),
            time(client_go.all.median),
        );
    }

    pub(crate) fn requests(&mut self, ours: &Requests, client_go: &Requests) {
        self.beside_client_go(
            "Requests per renewal",
            format!("{:.2}", ours.per_renewal),
            format!("{:.2}", client_go.per_renewal),
        );
        self.beside_client_go(
            "Requests per second of an idle standby, for each stream",
            format!("{:.2}", ours.per_standby_second.abs()),
            format!("{:.2}", client_go.per_standby_second),
        );
    }

    pub(crate) fn start(&mut self, start: &Start) {
        let (streams, times) = (start.streams, start.seconds / start.writes_alone);
        self.row(
            format!("{streams} streams start on 3 instances at once: all have a leader after"),
            format!("{} ({times:.1} × the writes alone)", time(start.seconds)),
        );
    }

    pub(crate) fn many(&mut self, many: &Many, watched: &Many) {
        let what = |what: &str| format!("{} streams in one process, TTL {TTL} s: {what}", many.streams);
        self.row(what("CPU"), format!("{:.2} cores", many.cores));
        self.row(
            what("memory per stream"),
            format!("{:.1} KiB", many.kib_per_stream),
        );
        self.row(
            what("longest time between renewals"),
            time(many.longest_between_renewals),
        );
        self.row(
            what("with a watchdog and progress"),
            format!(
                "{:.2} × the CPU, {:.2} × the memory",
                watched.cores / many.cores,
                watched.kib_per_stream / many.kib_per_stream
            ),
        );
    }

    pub(crate) fn spread(&mut self, limit: &Summary, sizes: &[Spread]) {
        self.row("The baseline before spreading, median", time(limit.median));
        for size in sizes {
            let what = |what: &str| format!("{} streams on {} replicas: {what}", size.streams, size.replicas);
            for (name, change) in [("one joins", &size.join), ("rolling update", &size.update)] {
                let (gaps, (low, high)) = (&change.gaps, change.loads);
                let moves = format!(
                    "{} moves of at least {}, to loads of {low} to {high}",
                    gaps.n, change.fewest
                );
                let gaps = format!(
                    "median {}, longest {}",
                    with_ratio(gaps.median, limit),
                    time(gaps.worst)
                );
                self.row(what(name), format!("{moves}. No leader for: {gaps}"));
            }
            let (moves, writes) = (size.moves_at_rest, size.writes_at_rest);
            self.row(
                what("at rest"),
                format!("{moves} moves, {writes:.2} more writes per second and replica"),
            );
        }
    }

    pub(crate) fn overload(&mut self, overload: &Overload) {
        let Overload {
            streams,
            capacity,
            used,
            requests_per_write,
            lost,
            warnings,
            recovery,
        } = *overload;
        let what =
            |what: &str| format!("{streams} streams need 1.5 × a capacity of {capacity} per second: {what}");
        self.row(what("successful writes"), format!("{used:.2} × the capacity"));
        self.row(what("requests for each"), format!("{requests_per_write:.2}"));
        self.row(what("leaderships lost"), lost.to_string());
        self.row(what("warnings to raise the TTL"), warnings.to_string());
        self.row(
            what("all are led and renewed, after the capacity is back"),
            time(recovery),
        );
    }

    pub(crate) fn shutdown(&mut self, shutdown: &Shutdown) {
        let Shutdown { capacity, gaps } = shutdown;
        let writes = gaps.median * f64::from(*capacity);
        self.row(
            format!(
                "SIGTERM to a leader of {} streams, at {capacity} writes per second: no leader for, median",
                gaps.n
            ),
            format!("{} ({writes:.1} writes)", time(gaps.median)),
        );
    }

    pub(crate) fn print(&self, as_json: bool) -> Result<(), Error> {
        if as_json {
            println!("{}", serde_json::to_string_pretty(self)?);
            return Ok(());
        }
        println!(
            "{}. Load average {} before, {} after.",
            self.machine,
            self.load_before,
            load()
        );
        if let Some(rivals) = &self.rivals {
            print!("\n{rivals}");
        }
        if let Some(trade_off) = &self.trade_off {
            print!("\n{trade_off}");
        }
        if !self.rows.is_empty() {
            println!("\n| | Leasewarden | client-go |\n|---|---|---|");
        }
        for row in &self.rows {
            let failed = if row.failed { "**failed**: " } else { "" };
            println!("| {} | {failed}{} | {} |", row.what, row.ours, row.client_go);
        }
        Ok(())
    }
}

pub(crate) fn time(seconds: f64) -> String {
    if seconds < 1.0 {
        format!("{:.1} ms", seconds * 1e3)
    } else {
        format!("{seconds:.2} s")
    }
}

/// Processors and kernel.
fn machine() -> String {
    let cpus = std::thread::available_parallelism().map_or(0, usize::from);
    let cpuinfo = std::fs::read_to_string("/proc/cpuinfo").unwrap_or_default();
    let name = cpuinfo
        .lines()
        .find(|line| line.starts_with("model name"))
        .and_then(|line| line.split_once(':'))
        .map_or("unknown processor", |(_, name)| name.trim());
    let kernel = std::fs::read_to_string("/proc/sys/kernel/osrelease").unwrap_or_default();
    format!("{cpus} × {name}, Linux {}", kernel.trim())
}

/// The load average of the last minute.
fn load() -> String {
    let load = std::fs::read_to_string("/proc/loadavg").unwrap_or_default();
    load.split(' ').next().unwrap_or_default().to_owned()
}
