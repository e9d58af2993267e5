//! Aligns the columns of a table. To fit a terminal, it shortens names, and then omits columns. A pipe or a file gets everything.

use std::{
    collections::HashSet,
    io::{self, IsTerminal, Write},
};

use terminal_size::terminal_size_of;
use unicode_segmentation::UnicodeSegmentation;
use unicode_width::UnicodeWidthStr;

use crate::{
    lock::replica_name,
    program::{print::note, text::printable},
};

/// The width to assume for a terminal that does not tell its own.
const COLUMNS: usize = 80;
const GAP: usize = 2;

const HOLDER: &str = "HOLDER";
/// Only these columns are shortened. A part of a token, a time or a state is of no use.
const NAMES: [&str; 3] = ["NAMESPACE", "STREAM", HOLDER];
/// Room for the start of a Pod's name, and for the five random characters at its end.
const NAME_MIN: usize = 12;
/// These columns are omitted in this order if short names are not enough.
const OPTIONAL: [&str; 7] = [
    "REASON",
    "TOKEN",
    "EXPIRES IN",
    "STANDBYS",
    "SINCE",
    "LED FOR",
    "FROM",
];
/// The header of a last column whose cells have a word and a cause. A long cause is not shortened, but continues below its row.
const OUTCOME: &str = "OUTCOME";

/// A table whose columns stay aligned when more rows follow later.
pub(crate) struct Table {
    columns: Vec<Column>,
    limit: usize,
}

struct Column {
    header: String,
    width: usize,
    /// Whether holders are shown without their random part.
    shows_replicas: bool,
    is_omitted: bool,
}

impl Table {
    /// A table that fits the terminal, unless it is `wide`.
    pub(crate) fn new(wide: bool) -> Self {
        let limit = if wide || !io::stdout().is_terminal() {
            usize::MAX
        } else {
            terminal_size_of(io::stdout()).map_or(COLUMNS, |(width, _)| width.0.into())
        };
        Self {
            columns: Vec::new(),
            limit,
        }
    }

    /// The first row of the first call is the header.
    pub(crate) fn print(&mut self, rows: &[Vec<String>]) -> io::Result<()> {
        let mut out = io::BufWriter::new(io::stdout().lock());
        let before = self.omitted();
        for line in self.lines(rows) {
            writeln!(out, "{line}")?;
        }
        out.flush()?;
        if self.omitted() != before {
            note(format!("add `| cat` to see {}", self.omitted().join(", ")));
        }
        Ok(())
    }

    fn omitted(&self) -> Vec<String> {
        let omitted = self.columns.iter().filter(|column| column.is_omitted);
        omitted.map(|column| column.header.clone()).collect()
    }

    fn lines(&mut self, rows: &[Vec<String>]) -> impl Iterator<Item = String> {
        let is_first = self.columns.is_empty();
        let omitted = self.omitted();
        if is_first {
            self.columns
                .extend(rows.iter().take(1).flatten().map(|header| Column {
                    header: header.clone(),
                    width: 0,
                    shows_replicas: false,
                    is_omitted: false,
                }));
        }
        self.widen(rows);
        if self.is_too_wide()
            && let Some(holders) = self
                .columns
                .iter_mut()
                .find(|column| column.header == HOLDER && !column.shows_replicas)
        {
            (holders.shows_replicas, holders.width) = (true, HOLDER.len());
            self.widen(rows);
        }
        if self.is_too_wide() {
            self.narrow(rows);
        }
        let mut lines = Vec::new();
        if !is_first && self.omitted() != omitted {
            let header: Vec<_> = self.columns.iter().map(|column| column.header.clone()).collect();
            lines = self.lines_of(&header);
        }
        lines
            .into_iter()
            .chain(rows.iter().flat_map(|row| self.lines_of(row)))
    }

    fn lines_of(&self, row: &[String]) -> Vec<String> {
        let mut line = String::new();
        let mut below = Vec::new();
        for (column, cell) in self
            .columns
            .iter()
            .zip(row)
            .filter(|(column, _)| !column.is_omitted)
        {
            let text = elide(&column.text(cell), column.width);
            line += &text;
            match column.split_cause(cell).1.map(printable) {
                Some(cause) if line.width() + cause.width() < self.limit => line.extend([" ", &cause]),
                Some(cause) => below = wrap(&cause, self.limit),
                None => line += &" ".repeat((column.width + GAP).saturating_sub(text.width())),
            }
        }
        [vec![line.trim_end().to_owned()], below].concat()
    }

    fn is_too_wide(&self) -> bool {
        !self.fits(self.columns.iter().map(|column| column.width))
    }

    fn fits(&self, widths: impl Iterator<Item = usize>) -> bool {
        let shown = self
            .columns
            .iter()
            .zip(widths)
            .filter(|(column, _)| !column.is_omitted);
        shown
            .map(|(_, width)| width + GAP)
            .sum::<usize>()
            .saturating_sub(GAP)
            <= self.limit
    }

    fn widen(&mut self, rows: &[Vec<String>]) {
        for row in rows {
            for (column, cell) in self.columns.iter_mut().zip(row) {
                column.width = column.text(cell).width().max(column.width);
            }
        }
    }

    /// Omits as few columns as it can, and takes room from the longest names. If that is not enough, the terminal wraps the lines.
    fn narrow(&mut self, rows: &[Vec<String>]) {
        let least: Vec<_> = (self.columns.iter().enumerate())
            .map(|(index, column)| column.least_width(rows.iter().map(|row| &*row[index])))
            .collect();
        for header in OPTIONAL {
            if !self.fits(least.iter().copied())
                && let Some(column) = self.columns.iter_mut().find(|column| column.header == header)
            {
                column.is_omitted = true;
            }
        }
        while self.is_too_wide() {
            let columns = self.columns.iter_mut().zip(&least);
            let with_room = columns.filter(|(column, least)| column.width > **least);
            match with_room.max_by_key(|(column, _)| column.width) {
                Some((widest, _)) => widest.width -= 1,
                None => return,
            }
        }
    }
}

impl Column {
    fn split_cause<'a>(&self, cell: &'a str) -> (&'a str, Option<&'a str>) {
        match cell.split_once(' ') {
            Some((word, cause)) if self.header == OUTCOME => (word, Some(cause)),
            _ => (cell, None),
        }
    }

    fn text(&self, cell: &str) -> String {
        let (cell, _) = self.split_cause(cell);
        let replica = replica_name(cell);
        // Drop only a suffix that looks random, because other tools may name their instances worker_1 and worker_2.
        let is_random = |end: &str| end.len() >= 12 && end.chars().all(|c| c.is_ascii_hexdigit() || c == '-');
        let is_left_out = self.shows_replicas
            && !replica.is_empty()
            && cell.get(replica.len() + 1..).is_some_and(is_random);
        printable(if is_left_out { replica } else { cell })
    }

    /// The width at which different names still look different.
    fn least_width<'a>(&self, cells: impl Iterator<Item = &'a str>) -> usize {
        if !NAMES.contains(&&*self.header) {
            return self.width;
        }
        let names: HashSet<_> = cells.map(|cell| self.text(cell)).collect();
        let tells_apart = |&width: &usize| {
            let mut shown = HashSet::new();
            names.iter().all(|name| shown.insert(elide(name, width)))
        };
        (NAME_MIN..self.width).find(tells_apart).unwrap_or(self.width)
    }
}

/// Shortens a text in the middle. The name of a Pod begins with its program, and ends with what is unique.
fn elide(text: &str, width: usize) -> String {
    if text.width() <= width {
        return text.to_owned();
    }
    let end = bytes_within(text.graphemes(true).rev(), width / 2);
    let end = &text[text.len() - end..];
    let begin = bytes_within(text.graphemes(true), width.saturating_sub(end.width() + 1));
    format!("{}…{end}", &text[..begin])
}

/// Indented lines, broken at spaces where there are any.
fn wrap(mut text: &str, width: usize) -> Vec<String> {
    let mut lines = Vec::new();
    while !text.is_empty() {
        let end = match bytes_within(text.graphemes(true), width.saturating_sub(GAP)) {
            end if end == 0 || end == text.len() => text.len(),
            end => text[..end].rfind(' ').unwrap_or(end),
        };
        lines.push(" ".repeat(GAP) + &text[..end]);
        text = text[end..].trim_start();
    }
    lines
}

/// The length of the first graphemes that fit into `width` columns.
fn bytes_within<'a>(graphemes: impl Iterator<Item = &'a str>, width: usize) -> usize {
    let fitting = graphemes.scan(width, |left, grapheme| {
        *left = left.checked_sub(grapheme.width())?;
        Some(grapheme.len())
    });
    fitting.sum()
}

#[cfg(test)]
mod tests;
