//! The report: a table in Markdown, as `docs/dev/benchmarks.md` shows it, or JSON. Each row says what its target is, and whether
//! it was met.

use std::fmt::Write as _;

use leasewarden_bench::stats::Summary;
use serde::Serialize;

use crate::{
    Error,
    handover::AtOnce,
    many::{Many, Start, TTL},
    overload::{self, Overload, Shutdown},
    requests::Requests,
};

#[derive(Serialize)]
pub(crate) struct Report {
    machine: String,
    load_before: String,
    rows: Vec<Row>,
}

#[derive(Default, Serialize)]
struct Row {
    what: String,
    ours: String,
    client_go: String,
    target: String,
    met: Option<bool>,
    /// Whether the measurement did not work. Then `ours` says why.
    failed: bool,
}

/// A target: a text for people, and whether it was met.
type Target = (String, bool);

#[allow(clippy::unnecessary_wraps)] // `Report::row` takes an `Option`.
fn at_most(is: f64, at_most: f64, text: impl Into<String>) -> Option<Target> {
    Some((text.into(), is <= at_most))
}

fn at_most_times(is: f64, times: f64, limit: &Summary) -> Option<Target> {
    at_most(is / limit.median, times, format!("{times} × the limit"))
}

fn with_ratio(seconds: f64, limit: &Summary) -> String {
    format!("{} ({:.1} × the limit)", time(seconds), seconds / limit.median)
}

impl Report {
    pub(crate) fn new() -> Self {
        Self {
            machine: machine(),
            load_before: load(),
            rows: Vec::new(),
        }
    }

    fn row(&mut self, what: impl Into<String>, ours: String, client_go: String, target: Option<Target>) {
        let (target, met) = target.map_or((String::new(), None), |(text, met)| (text, Some(met)));
        self.rows.push(Row {
            what: what.into(),
            ours,
            client_go,
            target,
            met,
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
            "The limit: write, watch event, write; median",
            time(limit.median),
            String::new(),
            None,
        );
        self.row(
            format!("Graceful hand-over, median of {}", ours.n),
            with_ratio(ours.median, limit),
            String::new(),
            at_most_times(ours.median, 1.5, limit),
        );
        self.row(
            "Graceful hand-over, 99th percentile",
            with_ratio(ours.p99, limit),
            String::new(),
            at_most_times(ours.p99, 4.0, limit),
        );
    }

    pub(crate) fn handovers_at_once(
        &mut self,
        limit: &Summary,
        streams: usize,
        ours: &AtOnce,
        client_go: &AtOnce,
    ) {
        self.row(
            format!("Graceful hand-over from a leader of {streams} streams, median"),
            with_ratio(ours.each.median, limit),
            time(client_go.each.median),
            at_most_times(ours.each.median, 4.0, limit),
        );
        self.row(
            format!("From SIGTERM until all {streams} have a new leader, median"),
            time(ours.all.median),
            time(client_go.all.median),
            None,
        );
    }

    pub(crate) fn crashes(&mut self, ours: &Summary, client_go: &Summary) {
        self.row(
            format!("Takeover after a crash, mean of {}", ours.n),
            time(ours.mean),
            time(client_go.mean),
            at_most(ours.mean, 12.6, "12.6 s"),
        );
        self.row(
            "Takeover after a crash, worst",
            time(ours.worst),
            time(client_go.worst),
            at_most(ours.worst, 15.5, "15.5 s"),
        );
    }

    pub(crate) fn requests(&mut self, ours: &Requests, client_go: &Requests, streams: usize) {
        self.row(
            "Requests per renewal",
            format!("{:.2}", ours.per_renewal),
            format!("{:.2}", client_go.per_renewal),
            // A renewal can be counted in the window, and its request just outside.
            at_most(ours.per_renewal, 1.01, "1"),
        );
        self.row(
            "Requests per second of an idle standby, for each stream",
            format!("{:.2}", ours.per_standby_second.abs()),
            format!("{:.2}", client_go.per_standby_second),
            at_most(ours.per_standby_second, 0.001, "0"),
        );
        self.row(
            format!("Requests per second, {streams} streams on 3 instances"),
            format!("{:.0}", ours.per_second),
            format!("{:.0}", client_go.per_second),
            None,
        );
    }

    pub(crate) fn start(&mut self, start: &Start) {
        let times = start.seconds / start.writes_alone;
        self.row(
            format!(
                "{} streams start on 3 instances at once: all have a leader after",
                start.streams
            ),
            format!("{} ({times:.1} × the writes alone)", time(start.seconds)),
            String::new(),
            at_most(times, 5.0, "5 × the writes alone"),
        );
    }

    pub(crate) fn many(&mut self, many: &Many) {
        let what = |what: &str| format!("{} streams in one process, TTL {TTL} s: {what}", many.streams);
        #[allow(clippy::cast_precision_loss)]
        let late = TTL as f64 / 3.0 * 1.5;
        self.row(
            what("CPU"),
            format!("{:.2} cores", many.cores),
            String::new(),
            at_most(many.cores, 0.5, "0.5 cores"),
        );
        self.row(
            what("memory per stream"),
            format!("{:.1} KiB", many.kib_per_stream),
            String::new(),
            at_most(many.kib_per_stream, 8.0, "8 KiB"),
        );
        self.row(
            what("longest time between renewals"),
            time(many.longest_between_renewals),
            String::new(),
            at_most(many.longest_between_renewals, late, time(late)),
        );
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
        let mut row = |what: &str, ours, target| {
            let what = format!("{streams} streams need 1.5 × a capacity of {capacity} per second: {what}");
            self.row(what, ours, String::new(), target);
        };
        row(
            "successful writes",
            format!("{used:.2} × the capacity"),
            Some(("0.9 or more".into(), used >= 0.9)),
        );
        row(
            "requests for each",
            format!("{requests_per_write:.2}"),
            at_most(requests_per_write, 1.2, "1.2"),
        );
        row("leaderships lost", lost.to_string(), None);
        row(
            "warnings to raise the TTL",
            warnings.to_string(),
            Some(("exactly 1".into(), warnings == 1)),
        );
        let ttl = f64::from(overload::TTL);
        row(
            "all are led and renewed, after the capacity is back",
            time(recovery),
            at_most(recovery, ttl, time(ttl)),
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
            String::new(),
            at_most(writes, 20.0, "20 writes"),
        );
    }

    pub(crate) fn print(&self, as_json: bool) -> Result<(), Error> {
        if as_json {
            println!("{}", serde_json::to_string_pretty(self)?);
            return Ok(());
        }
        let mut text = format!(
            "{}. Load average {} before, {} after.\n\n| | Leasewarden | client-go | target: at most | |\n|---|---|---|---|---|\n",
            self.machine,
            self.load_before,
            load()
        );
        for row in &self.rows {
            let met = match row.met {
                Some(true) => "met",
                Some(false) => "**missed**",
                None if row.failed => "**failed**",
                None => "",
            };
            let Row {
                what,
                ours,
                client_go,
                target,
                ..
            } = row;
            writeln!(text, "| {what} | {ours} | {client_go} | {target} | {met} |")?;
        }
        print!("{text}");
        Ok(())
    }
}

fn time(seconds: f64) -> String {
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
