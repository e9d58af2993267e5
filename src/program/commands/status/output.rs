//! Prints streams in the formats of `status --output`. It encodes one stream at a time, because a document with thousands of them would
//! need hundreds of megabytes.

use std::{
    io::{self, BufWriter, Write},
    time::Duration,
};

use jiff::Timestamp;
use serde_json::{Value, json};

use crate::{
    crd::StatusPolicy,
    lock::Holder,
    program::{
        commands::table::{Row, Table},
        observe::{Nodes, ObservedStream, Reader, observation::End, resource, state::StreamState},
        print::{between, note, short},
        text::{printable, printable_lines},
    },
};

/// How many causes follow a table. More would push it off the screen.
const CAUSES_MAX: usize = 10;

#[derive(Debug, Clone, Copy, PartialEq, Eq, clap::ValueEnum)]
pub(crate) enum Output {
    Table,
    Wide,
    Json,
    Yaml,
    Name,
}

pub(crate) struct Printer<'a> {
    streams: &'a Reader,
    output: Output,
    all_namespaces: bool,
    table: Table,
    /// Whether the table has the column STANDBYS. The first rows decide that, and also whether it has LAG.
    has_standbys: Option<bool>,
    has_lag: Option<bool>,
}

impl<'a> Printer<'a> {
    pub(crate) fn new(streams: &'a Reader, output: Output, all_namespaces: bool) -> Self {
        Self {
            streams,
            output,
            all_namespaces,
            table: Table::new(output == Output::Wide),
            has_standbys: None,
            has_lag: None,
        }
    }

    pub(crate) fn may_show_standbys(&self) -> bool {
        self.output != Output::Name && self.has_standbys != Some(false)
    }

    /// Prints a line or a document for each stream.
    pub(crate) async fn print(&mut self, rows: &[ObservedStream]) -> anyhow::Result<()> {
        if rows.is_empty() {
            return Ok(());
        }
        let now = self.streams.now().await;
        if matches!(self.output, Output::Table | Output::Wide) {
            return Ok(self.print_table(rows, now).await?);
        }
        for row in rows {
            let text = match (self.output, &row.details) {
                (Output::Json, _) => json(&document(row, now)?),
                (Output::Yaml, _) => {
                    let document = document(row, now)?;
                    format!("---\n{}", yaml(&document).unwrap_or_else(|| json(&document)))
                }
                (_, Some(details)) => format!("lease.coordination.k8s.io/{}", details.lease_name),
                (_, None) => printable(&row.name),
            };
            writeln!(io::stdout(), "{text}")?;
        }
        Ok(())
    }

    /// Prints all streams as one document, if the format has lists.
    pub(crate) async fn print_list(&mut self, rows: &[ObservedStream]) -> anyhow::Result<()> {
        if !matches!(
            (self.output, self.streams),
            (Output::Json, _) | (Output::Yaml, Reader::Leases(_))
        ) {
            return self.print(rows).await;
        }
        let now = self.streams.now().await;
        let mut out = BufWriter::new(io::stdout());
        match (self.output, self.streams) {
            (Output::Json, Reader::Records(_)) => json_array(&mut out, rows, now, "\n")?,
            (Output::Json, Reader::Leases(_)) => {
                write!(out, "{{\n  \"apiVersion\": \"v1\",\n  \"items\": ")?;
                json_array(&mut out, rows, now, "\n  ")?;
                write!(out, ",\n  \"kind\": \"List\"\n}}")?;
            }
            _ => {
                let empty = if rows.is_empty() { " []" } else { "" };
                writeln!(out, "---\napiVersion: v1\nitems:{empty}")?;
                for row in rows {
                    let document = document(row, now)?;
                    let item = yaml(&json!([document]));
                    writeln!(
                        out,
                        "{}",
                        item.unwrap_or_else(|| printable(&format!("- {document}")))
                    )?;
                }
                write!(out, "kind: List")?;
            }
        }
        writeln!(out)?;
        Ok(out.flush()?)
    }

    async fn print_table(&mut self, rows: &[ObservedStream], now: Timestamp) -> io::Result<()> {
        let nodes = match self.streams.leases() {
            Some(leases) if self.output == Output::Wide => leases.nodes(rows).await,
            _ => Nodes::new(),
        };
        let has_standbys = rows.iter().any(|row| row.standbys.is_some());
        let has_lag = self.output == Output::Wide || rows.iter().any(|row| lag(row).is_some());
        self.has_standbys.get_or_insert(has_standbys);
        self.has_lag.get_or_insert(has_lag);
        let cells = |row| -> (Vec<_>, Row) { self.cells(row, &nodes, now).into_iter().unzip() };
        let (header, _) = cells(&rows[0]);
        let lines: Vec<_> = rows.iter().map(|row| cells(row).1).collect();
        self.table.print(&header, &lines)?;
        if self.output == Output::Table {
            self.note_causes(rows, now);
        }
        Ok(())
    }

    /// Prints why streams are failing, overdue or skipping events below the table, because a narrow table has no room for that.
    fn note_causes(&self, rows: &[ObservedStream], now: Timestamp) {
        let is_failing =
            |row: &&ObservedStream| matches!(row.state(now).0, StreamState::Failing | StreamState::Overdue);
        let only_skips = |row: &&ObservedStream| row.recent_skips(now).is_some() && !is_failing(row);
        let failing = rows.iter().filter(is_failing);
        let mut troubled = failing.chain(rows.iter().filter(only_skips));
        for row in troubled.by_ref().take(CAUSES_MAX) {
            let (_, why) = row.state(now);
            match row.namespace().filter(|_| self.all_namespaces) {
                Some(namespace) => note(format!("{namespace}/{}: {why}", row.name)),
                None => note(format!("{}: {why}", row.name)),
            }
        }
        if troubled.next().is_some() {
            note("-o wide shows the causes for all streams");
        }
    }

    /// The name and the value of each column.
    fn cells(
        &self,
        row: &ObservedStream,
        nodes: &Nodes<'_>,
        now: Timestamp,
    ) -> Vec<(&'static str, Option<String>)> {
        // Outside Kubernetes, the end of a leadership is only known while watching, so it is not shown.
        let since = row
            .timeline
            .since()
            .filter(|_| row.leader().is_some() || row.details.is_some());
        let expires = row.expires_at.map(|expires| match row.holder() {
            Some(holder)
                if Holder::of(holder).is_endless_pause(expires.duration_since(now).unsigned_abs()) =>
            {
                "never".to_owned()
            }
            _ => between(now, expires),
        });
        let mut cells = vec![
            ("STREAM", Some(row.name.clone())),
            ("HOLDER", row.holder().map(str::to_owned)),
            ("SINCE", since.map(|since| between(since, now))),
            ("EXPIRES IN", expires),
            ("TOKEN", row.token().map(|token| token.to_string())),
        ];
        if self.has_standbys == Some(true) {
            let standbys = row.standbys.as_ref().map(|names| match self.output {
                Output::Wide if !names.is_empty() => names.join(","),
                _ => names.len().to_string(),
            });
            cells.push(("STANDBYS", standbys.or(Some("<unknown>".to_owned()))));
        }
        if let Some(details) = &row.details {
            let end = row.timeline.previous().and_then(|term| term.end.as_ref());
            cells.push(match (self.output, row.holder()) {
                (Output::Wide, _) => ("PREVIOUS", end.map(ToString::to_string)),
                // Leave REASON empty while the lock is held. Readers would think that it is about the present leader, not the previous one.
                (_, Some(_)) => ("REASON", None),
                (_, None) => ("REASON", end.map(reason)),
            });
            if self.all_namespaces {
                cells.insert(0, ("NAMESPACE", row.namespace().map(str::to_owned)));
            }
            if self.output == Output::Wide {
                let ttl = row.lease().and_then(|lease| lease.lock.ttl.or(lease.duration));
                let transitions = row.lease().and_then(|lease| lease.transitions);
                let node = row.namespace().zip(row.pod()).and_then(|pod| nodes.get(&pod));
                cells.extend([
                    ("TTL", ttl.map(|ttl| format!("{ttl:?}"))),
                    ("TRANSITIONS", transitions.map(|count| count.to_string())),
                    ("POD", node.and(row.pod()).map(str::to_owned)),
                    ("NODE", node.cloned().flatten()),
                    ("LEASE", Some(details.lease_name.clone())),
                ]);
            }
        }
        // The columns about the work come last, because scripts select columns by their position.
        let (state, why) = row.state(now);
        cells.push(("STATE", Some(state.to_string())));
        cells.extend((self.has_lag == Some(true)).then(|| ("LAG", lag(row).map(short))));
        cells.extend((self.output == Output::Wide).then_some(("WHY", Some(why))));
        cells
    }
}

/// The cell REASON. It shows the outcome of failed work, which releases its lock too: "Released" would sound as if all was well.
fn reason(end: &End) -> String {
    match end.outcome {
        Some(outcome) if outcome.is_failure() && end.crash_reason.is_none() => outcome.name().to_owned(),
        _ => end.to_string(),
    }
}

fn lag(row: &ObservedStream) -> Option<Duration> {
    row.work.as_ref()?.lag_s.map(Duration::from_secs)
}

/// A `ChangeStreamLeader` for a Lease, or else a flat object. Scripts rely on both shapes.
fn document(row: &ObservedStream, now: Timestamp) -> serde_json::Result<Value> {
    if let Some(object) = resource::object(row)? {
        let mut document = serde_json::to_value(object)?;
        if let Some(standbys) = &row.standbys {
            document["status"]["standbys"] = json!(standbys);
        }
        return Ok(document);
    }
    let (state, why) = row.state(now);
    let mut document = json!({
        "stream": row.name,
        "holder": row.holder(),
        "token": row.token(),
        "acquiredAt": row.leader().and_then(|leader| leader.from),
        "expiresAt": row.expires_at,
        "state": state,
        "why": why,
        "work": row.work.as_ref().map(|work| resource::work(work, StatusPolicy::Full)),
    });
    if let Some(standbys) = &row.standbys {
        document["standbys"] = json!(standbys);
    }
    Ok(document)
}

fn json(document: &Value) -> String {
    printable_lines(&format!("{document:#}"))
}

/// `newline` includes the indentation of the array.
fn json_array(
    out: &mut impl Write,
    rows: &[ObservedStream],
    now: Timestamp,
    newline: &str,
) -> io::Result<()> {
    let inner = format!("{newline}  ");
    write!(out, "[")?;
    for (index, row) in rows.iter().enumerate() {
        let comma = if index == 0 { "" } else { "," };
        write!(
            out,
            "{comma}{inner}{}",
            json(&document(row, now)?).replace('\n', &inner)
        )?;
    }
    write!(out, "{}]", if rows.is_empty() { "" } else { newline })
}

/// Encodes the document as YAML. `None` if a text needs escapes, which YAML allows only in quotes. The caller then prints JSON,
/// which is valid YAML and quotes every text.
fn yaml(document: &Value) -> Option<String> {
    let yaml = serde_saphyr::to_string(document).ok()?;
    (printable_lines(&yaml) == yaml).then(|| yaml.trim_end().to_owned())
}
