//! Prints streams in the formats of `status --output`. It encodes one stream at a time, because a document with thousands of them would
//! need hundreds of megabytes.

use std::{
    error::Error,
    io::{self, BufWriter, Write},
};

use jiff::Timestamp;
use serde_json::{Value, json};

use super::print::{NONE, Table, between};
use crate::{
    Ttl,
    program::{
        observe::{Nodes, Row, Streams, status::ending},
        text::{printable, printable_lines},
    },
};

#[derive(Debug, Clone, Copy, PartialEq, Eq, clap::ValueEnum)]
pub(crate) enum Output {
    Table,
    Wide,
    Json,
    Yaml,
    Name,
}

pub(crate) struct Printer<'a> {
    streams: &'a Streams,
    output: Output,
    all_namespaces: bool,
    table: Table,
    has_header: bool,
    /// Whether the table has this column. The first rows decide.
    has_standbys: bool,
}

impl<'a> Printer<'a> {
    pub(crate) fn new(streams: &'a Streams, output: Output, all_namespaces: bool) -> Self {
        Self {
            streams,
            output,
            all_namespaces,
            table: Table::new(output == Output::Wide),
            has_header: false,
            has_standbys: false,
        }
    }

    pub(crate) fn may_show_standbys(&self) -> bool {
        self.output != Output::Name && (self.has_standbys || !self.has_header)
    }

    /// Prints a line or a document for each stream.
    pub(crate) async fn print(&mut self, rows: &[Row]) -> Result<(), Box<dyn Error>> {
        if matches!(self.output, Output::Table | Output::Wide) {
            return Ok(self.print_table(rows).await?);
        }
        for row in rows {
            let text = match (self.output, &row.details) {
                (Output::Json, _) => json(&row.document()?),
                (Output::Yaml, _) => {
                    let document = row.document()?;
                    format!("---\n{}", yaml(&document).unwrap_or_else(|| json(&document)))
                }
                (_, Some(details)) => format!("lease.coordination.k8s.io/{}", details.lease_name()),
                (_, None) => printable(&row.stream),
            };
            writeln!(io::stdout(), "{text}")?;
        }
        Ok(())
    }

    /// Prints all streams as one document, if the format has lists.
    pub(crate) async fn print_list(&mut self, rows: &[Row]) -> Result<(), Box<dyn Error>> {
        let mut out = BufWriter::new(io::stdout());
        match (self.output, self.streams) {
            (Output::Json, Streams::Records(_)) => json_array(&mut out, rows, "\n")?,
            (Output::Json, Streams::Leases(_)) => {
                write!(out, "{{\n  \"apiVersion\": \"v1\",\n  \"items\": ")?;
                json_array(&mut out, rows, "\n  ")?;
                write!(out, ",\n  \"kind\": \"List\"\n}}")?;
            }
            (Output::Yaml, Streams::Leases(_)) => {
                let empty = if rows.is_empty() { " []" } else { "" };
                writeln!(out, "---\napiVersion: v1\nitems:{empty}")?;
                for row in rows {
                    let document = row.document()?;
                    let item = yaml(&json!([document]));
                    writeln!(
                        out,
                        "{}",
                        item.unwrap_or_else(|| printable(&format!("- {document}")))
                    )?;
                }
                write!(out, "kind: List")?;
            }
            _ => return self.print(rows).await,
        }
        writeln!(out)?;
        Ok(out.flush()?)
    }

    async fn print_table(&mut self, rows: &[Row]) -> io::Result<()> {
        if rows.is_empty() {
            return Ok(());
        }
        let now = self.streams.now().await;
        let nodes = match self.streams.leases() {
            Some(leases) if self.output == Output::Wide => leases.nodes(rows).await,
            _ => Nodes::new(),
        };
        self.has_standbys |= !self.has_header && rows.iter().any(|row| row.standbys.is_some());
        let mut lines = Vec::new();
        for row in rows {
            let cells = self.cells(row, &nodes, now);
            if !std::mem::replace(&mut self.has_header, true) {
                lines.push(cells.iter().map(|(column, _)| (*column).to_owned()).collect());
            }
            lines.push(
                cells
                    .iter()
                    .map(|(_, cell)| cell.as_deref().unwrap_or(NONE).to_owned())
                    .collect(),
            );
        }
        self.table.print(&lines)
    }

    /// The name and the value of each column.
    fn cells(&self, row: &Row, nodes: &Nodes<'_>, now: Timestamp) -> Vec<(&'static str, Option<String>)> {
        let expires = row.leader.as_ref().and_then(|leader| leader.expires_at);
        let expires = expires.map(|expires| match row.pause() {
            // A pause without an end has the longest TTL.
            Some(_) if expires.duration_since(now).unsigned_abs() > Ttl::MAX.as_duration() / 2 => {
                "never".to_owned()
            }
            _ => between(now, expires),
        });
        let mut cells = vec![
            ("STREAM", Some(row.stream.clone())),
            ("HOLDER", row.holder().map(str::to_owned)),
            ("SINCE", row.since().map(|since| between(since, now))),
            ("EXPIRES IN", expires),
            ("TOKEN", row.token().map(|token| token.to_string())),
        ];
        if self.has_standbys {
            let standbys = row.standbys.as_ref().map(|names| match self.output {
                Output::Wide if !names.is_empty() => names.join(","),
                _ => names.len().to_string(),
            });
            cells.push(("STANDBYS", standbys.or(Some("<unknown>".to_owned()))));
        }
        let Some(details) = &row.details else {
            return cells;
        };
        cells.push(("REASON", row.previous().map(ending)));
        if self.all_namespaces {
            cells.insert(0, ("NAMESPACE", row.namespace().map(str::to_owned)));
        }
        if self.output == Output::Wide {
            let lease = details.lease.as_ref();
            let node = row.namespace().zip(row.pod()).and_then(|pod| nodes.get(&pod));
            cells.extend([
                ("TTL", lease.and_then(|lease| Some(format!("{:?}", lease.ttl?)))),
                (
                    "TRANSITIONS",
                    lease.and_then(|lease| Some(lease.transitions?.to_string())),
                ),
                ("POD", node.and(row.pod()).map(str::to_owned)),
                ("NODE", node.cloned().flatten()),
                ("LEASE", Some(details.lease_name())),
            ]);
        }
        cells
    }
}

fn json(document: &Value) -> String {
    printable_lines(&format!("{document:#}"))
}

/// `newline` includes the indentation of the array.
fn json_array(out: &mut impl Write, rows: &[Row], newline: &str) -> io::Result<()> {
    let inner = format!("{newline}  ");
    write!(out, "[")?;
    for (index, row) in rows.iter().enumerate() {
        let comma = if index == 0 { "" } else { "," };
        write!(
            out,
            "{comma}{inner}{}",
            json(&row.document()?).replace('\n', &inner)
        )?;
    }
    write!(out, "{}]", if rows.is_empty() { "" } else { newline })
}

/// `None` if a text needs escapes, which YAML has only in quotes. Then use JSON, which is YAML with quotes around all texts.
fn yaml(document: &Value) -> Option<String> {
    let yaml = serde_saphyr::to_string(document).ok()?;
    (printable_lines(&yaml) == yaml).then(|| yaml.trim_end().to_owned())
}
