//! Prints a table. To fit a terminal, it shortens names, and then omits columns. A pipe or a file gets everything.

use std::{
    collections::HashSet,
    io::{self, IsTerminal, Write},
    iter::repeat_n,
};

use comfy_table::{ColumnConstraint, Width, presets::NOTHING};
use terminal_size::terminal_size_of;
use unicode_truncate::UnicodeTruncateStr;
use unicode_width::UnicodeWidthStr;

use crate::{
    lock::replica_name,
    program::{
        print::{NONE, note},
        text::printable,
    },
};

/// The width to assume for a terminal that does not tell its own.
const COLUMNS: usize = 80;
const GAP: u16 = 2;

const HOLDER: &str = "HOLDER";
/// Only these columns are shortened. A part of a token, a time or a state is of no use.
const NAMES: [&str; 3] = ["NAMESPACE", "STREAM", HOLDER];
/// Room for the start of a Pod's name, and for the five random characters at its end.
const NAME_MIN: usize = 12;
/// The header of a last column whose cells have a word and a cause. A long cause is not shortened, but continues below its row.
const OUTCOME: &str = "OUTCOME";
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

/// The cells of a row. `None` stands for no value.
pub(super) type Row = Vec<Option<String>>;

/// A table whose columns stay aligned when more rows follow later.
pub(super) struct Table {
    columns: Vec<Column>,
    limit: usize,
}

#[derive(Default)]
struct Column {
    header: &'static str,
    width: usize,
    /// How narrow the column may get.
    least: usize,
    /// Whether holders are shown without their random part.
    shows_replicas: bool,
    is_omitted: bool,
}

impl Table {
    /// A table that fits the terminal, unless it is `wide`.
    pub(super) fn new(wide: bool) -> Self {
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

    /// Prints `header` only in the first call, and when a row displaces a column.
    pub(super) fn print(&mut self, header: &[&'static str], rows: &[Row]) -> io::Result<()> {
        let before = self.omitted();
        write!(io::stdout(), "{}", self.render(header, rows))?;
        if self.omitted() != before {
            note(format!("add `| cat` to see {}", self.omitted().join(", ")));
        }
        Ok(())
    }

    fn omitted(&self) -> Vec<&'static str> {
        let omitted = self.columns.iter().filter(|column| column.is_omitted);
        omitted.map(|column| column.header).collect()
    }

    fn render(&mut self, header: &[&'static str], rows: &[Row]) -> String {
        let (is_first, omitted) = (self.columns.is_empty(), self.omitted());
        if is_first {
            self.columns.extend(header.iter().map(|header| Column {
                header,
                ..Column::default()
            }));
        }
        self.fit(rows);
        let has_header = is_first || self.omitted() != omitted;
        let header = has_header.then(|| header.iter().map(|&header| Some(header.to_owned())).collect());
        let rows = header.iter().chain(rows);
        rows.map(|row| self.render_row(row) + "\n").collect()
    }

    fn render_row(&self, row: &Row) -> String {
        let mut padded = String::new();
        for (column, cell) in self
            .columns
            .iter()
            .zip(row)
            .filter(|(column, _)| !column.is_omitted)
        {
            let text = elide(&column.text(cell.as_deref()), column.width);
            let spaces = column.width.saturating_sub(text.width()) + usize::from(GAP);
            padded += &text;
            padded.extend(repeat_n(' ', spaces));
        }
        let line = padded.trim_end();
        let last = self.columns.last().zip(row.last());
        let cause = last.and_then(|(column, cell)| column.split(cell.as_deref()?).1);
        match cause.map(printable) {
            None => line.to_owned(),
            Some(cause) if line.width() + cause.width() < self.limit => format!("{line} {cause}"),
            Some(cause) => format!("{line}\n{}", indented(cause, self.limit)),
        }
    }

    /// Omits as few columns as it can, and takes room from the widest ones. If that is not enough, the terminal wraps the lines.
    fn fit(&mut self, rows: &[Row]) {
        self.widen(rows);
        if self.fits(|column| column.width) {
            return;
        }
        if let Some(holders) = self.column(HOLDER).filter(|column| !column.shows_replicas) {
            (holders.shows_replicas, holders.width) = (true, 0);
            self.widen(rows);
        }
        for (index, column) in self.columns.iter_mut().enumerate() {
            column.least = column.least_width(rows.iter().map(|row| row[index].as_deref()));
        }
        for header in OPTIONAL {
            if !self.fits(|column| column.least)
                && let Some(column) = self.column(header)
            {
                column.is_omitted = true;
            }
        }
        while !self.fits(|column| column.width)
            && let with_room = self
                .columns
                .iter_mut()
                .filter(|column| column.width > column.least)
            && let Some(widest) = with_room.max_by_key(|column| column.width)
        {
            widest.width -= 1;
        }
    }

    fn column(&mut self, header: &str) -> Option<&mut Column> {
        self.columns.iter_mut().find(|column| column.header == header)
    }

    fn fits(&self, width: impl Fn(&Column) -> usize) -> bool {
        let shown = self.columns.iter().filter(|column| !column.is_omitted);
        let gap = usize::from(GAP);
        shown.map(|column| width(column) + gap).sum::<usize>() <= self.limit.saturating_add(gap)
    }

    fn widen(&mut self, rows: &[Row]) {
        for (index, column) in self.columns.iter_mut().enumerate() {
            let widths = rows.iter().map(|row| column.text(row[index].as_deref()).width());
            column.width = widths.fold(column.width.max(column.header.len()), usize::max);
        }
    }
}

impl Column {
    /// The part of a cell that stands in the column, and its cause.
    fn split<'a>(&self, cell: &'a str) -> (&'a str, Option<&'a str>) {
        match cell.split_once(' ') {
            Some((word, cause)) if self.header == OUTCOME => (word, Some(cause)),
            _ => (cell, None),
        }
    }

    fn text(&self, cell: Option<&str>) -> String {
        let (cell, _) = self.split(cell.unwrap_or(NONE));
        let replica = replica_name(cell);
        // Drop only a suffix that looks random, because other tools may name their instances worker_1 and worker_2.
        let is_random = |end: &str| end.len() >= 12 && end.chars().all(|c| c.is_ascii_hexdigit() || c == '-');
        let is_left_out = self.shows_replicas
            && !replica.is_empty()
            && cell.get(replica.len() + 1..).is_some_and(is_random);
        printable(if is_left_out { replica } else { cell })
    }

    /// The least useful width. At that width, different names still look different.
    fn least_width<'a>(&self, cells: impl Iterator<Item = Option<&'a str>>) -> usize {
        if !NAMES.contains(&self.header) {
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

/// Breaks a text into indented lines of this width.
fn indented(text: String, width: usize) -> String {
    let width = ColumnConstraint::Absolute(Width::Fixed(width.try_into().unwrap_or(u16::MAX)));
    let mut table = comfy_table::Table::new();
    for column in table.add_row([text]).column_iter_mut() {
        column.set_padding((GAP, 0)).set_constraint(width);
    }
    table.load_style(NOTHING).trim_fmt()
}

/// Shortens a text in the middle. The name of a Pod begins with its program, and ends with what is unique.
fn elide(text: &str, width: usize) -> String {
    if text.width() <= width {
        return text.to_owned();
    }
    let (end, end_width) = text.unicode_truncate_start(width / 2);
    let (begin, _) = text.unicode_truncate(width.saturating_sub(end_width + 1));
    format!("{begin}…{end}")
}

#[cfg(test)]
mod tests;
