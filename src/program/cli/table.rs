//! Aligns the columns of a table, and shortens names if a terminal is too narrow for them. A pipe or a file gets whole names.

use std::{
    collections::HashSet,
    io::{self, IsTerminal, Write},
};

use terminal_size::terminal_size_of;
use unicode_segmentation::UnicodeSegmentation;
use unicode_width::UnicodeWidthStr;

use crate::{lock::replica_name, program::text::printable};

/// For a terminal that does not tell its width.
const COLUMNS: usize = 80;
const GAP: usize = 2;

const HOLDER: &str = "HOLDER";
/// Only these columns are shortened. A part of a token, a time or a state is of no use.
const NAMES: [&str; 3] = ["NAMESPACE", "STREAM", HOLDER];
/// Room for the start of a Pod's name, and for the five random characters at its end.
const NAME_MIN: usize = 12;

/// A table whose columns stay aligned when more rows follow later.
pub(crate) struct Table {
    columns: Vec<Column>,
    limit: usize,
    /// How many columns have to fit. Those after them go beyond the limit.
    fitted: usize,
}

struct Column {
    header: String,
    width: usize,
    /// Whether holders are shown without their random part.
    shows_replicas: bool,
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
            fitted: usize::MAX,
        }
    }

    /// The same, but only the first `columns` have to fit.
    pub(crate) fn fitting(self, columns: usize) -> Self {
        Self {
            fitted: columns,
            ..self
        }
    }

    /// The first row of the first call is the header.
    pub(crate) fn print(&mut self, rows: &[Vec<String>]) -> io::Result<()> {
        let mut out = io::stdout().lock();
        self.lines(rows).try_for_each(|line| writeln!(out, "{line}"))
    }

    fn lines(&mut self, rows: &[Vec<String>]) -> impl Iterator<Item = String> {
        if self.columns.is_empty() {
            self.columns
                .extend(rows.iter().take(1).flatten().map(|header| Column {
                    header: header.clone(),
                    width: 0,
                    shows_replicas: false,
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
        rows.iter().map(|row| {
            let cells = self.columns.iter().zip(row).map(|(column, cell)| {
                let text = elide(&column.text(cell), column.width);
                let padding = " ".repeat((column.width + GAP).saturating_sub(text.width()));
                text + &padding
            });
            cells.collect::<String>().trim_end().to_owned()
        })
    }

    fn is_too_wide(&self) -> bool {
        let widths = self
            .columns
            .iter()
            .take(self.fitted)
            .map(|column| column.width + GAP);
        widths.sum::<usize>().saturating_sub(GAP) > self.limit
    }

    fn widen(&mut self, rows: &[Vec<String>]) {
        for row in rows {
            for (column, cell) in self.columns.iter_mut().zip(row) {
                column.width = column.text(cell).width().max(column.width);
            }
        }
    }

    /// Takes room from the longest names. If that is not enough, the terminal wraps the lines.
    fn narrow(&mut self, rows: &[Vec<String>]) {
        let least: Vec<_> = (self.columns.iter().enumerate())
            .map(|(index, column)| column.least_width(rows.iter().map(|row| &*row[index])))
            .collect();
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
    fn text(&self, cell: &str) -> String {
        let replica = replica_name(cell);
        // Other tools may name their instances worker_1 and worker_2.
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

/// The length of the first graphemes that fit into `width` columns.
fn bytes_within<'a>(graphemes: impl Iterator<Item = &'a str>, width: usize) -> usize {
    let fitting = graphemes.scan(width, |left, grapheme| {
        *left = left.checked_sub(grapheme.width())?;
        Some(grapheme.len())
    });
    fitting.sum()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn table(limit: usize) -> Table {
        Table {
            limit,
            ..Table::new(true)
        }
    }

    fn rows(holders: &[&str]) -> Vec<Vec<String>> {
        let row = |holder: &&str| vec![(*holder).to_owned(), "1798225256338".to_owned()];
        holders.iter().map(row).collect()
    }

    /// The lines below the header.
    fn lines(table: &mut Table, holders: &[&str]) -> Vec<String> {
        let header = vec![vec![HOLDER.to_owned(), "TOKEN".to_owned()]];
        table.lines(&[header, rows(holders)].concat()).skip(1).collect()
    }

    #[test]
    fn a_holder_loses_its_random_part_first_and_a_token_loses_nothing() {
        let pod = "shop-worker-6c9f7d5b8-b7wnq_6b398be920b2";
        for (holder, limit, shown) in [
            (pod, 55, pod),
            (pod, 54, "shop-worker-6c9f7d5b8-b7wnq"),
            (pod, 35, "shop-work…d5b8-b7wnq"),
            (pod, 10, "shop-…-b7wnq"),
            ("client-go_0b7e3f1c-52d4-4c0e-9d55-7f2a6c1e8b90", 30, "client-go"),
            ("billing-in-europe_2", 10, "billi…rope_2"),
            ("a\u{1b}[31m", 80, r"a\u001b[31m"),
        ] {
            assert_eq!(
                lines(&mut table(limit), &[holder]),
                [format!("{shown}  1798225256338")]
            );
        }
    }

    #[test]
    fn names_that_differ_in_the_middle_stay_different() {
        let hosts = [
            "ip-10-0-1-23.eu-west-1.compute.internal",
            "ip-10-0-1-24.eu-west-1.compute.internal",
        ];
        let lines = lines(&mut table(10), &hosts);
        assert!(
            lines[0].starts_with("ip-10-0-1-23…") && lines[1].starts_with("ip-10-0-1-24…"),
            "{lines:?}"
        );
    }

    #[test]
    fn later_rows_have_the_same_columns() {
        let mut table = table(50);
        lines(&mut table, &["shop-worker-6c9f7d5b8-b7wnq_6b398be920b2"]);
        let later: Vec<_> = table.lines(&rows(&["laptop_6b398be920b2"])).collect();
        assert_eq!(later, [format!("{:29}1798225256338", "laptop")]);
    }

    #[test]
    fn a_text_is_cut_between_whole_characters() {
        assert_eq!(elide("注文を処理するワーカー", 10), "注文…カー");
        assert_eq!(elide(&"e\u{301}".repeat(9), 3), "e\u{301}…e\u{301}");
        assert_eq!(elide(&"👩\u{200d}🔧".repeat(9), 5), "👩\u{200d}🔧…👩\u{200d}🔧");
    }
}
