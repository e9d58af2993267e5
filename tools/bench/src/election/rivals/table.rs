//! The figures of all libraries, and their table in Markdown.

use std::{collections::BTreeSet, fmt};

use serde::Serialize;

use crate::{Error, election::side::Side};

#[derive(Serialize)]
pub(crate) struct Table {
    pub(super) libraries: [&'static str; Side::ALL.len()],
    pub(super) rows: Vec<Row>,
}

#[derive(Serialize)]
pub(super) struct Row {
    pub(super) what: String,
    unit: Unit,
    pub(super) better: Better,
    /// For each library, its figure or why there is none. Infinity, which is `null` in JSON, stands for never.
    pub(super) cells: Vec<Result<f64, String>>,
    #[serde(skip)]
    pub(super) is_plotted: bool,
}

#[derive(Clone, Copy, Serialize)]
pub(super) enum Unit {
    Seconds,
    PerSecond,
    Mib,
}

#[derive(Clone, Copy, Serialize)]
pub(super) enum Better {
    Less,
    More,
}

impl Table {
    pub(super) fn new(rows: Vec<Row>) -> Self {
        let libraries = Side::ALL.map(Side::name);
        Self { libraries, rows }
    }

    /// Each library that failed, with the reason.
    pub(crate) fn failures(&self) -> BTreeSet<(&str, &str)> {
        let cells = self
            .rows
            .iter()
            .flat_map(|row| self.libraries.iter().zip(&row.cells));
        cells
            .filter_map(|(library, cell)| Some((*library, cell.as_ref().err()?.as_str())))
            .collect()
    }
}

impl Row {
    pub(super) fn new<T>(
        what: &str,
        unit: Unit,
        better: Better,
        results: &[Result<T, Error>],
        figure: impl Fn(&T) -> f64,
    ) -> Self {
        let cells = results
            .iter()
            .map(|result| result.as_ref().map(&figure).map_err(ToString::to_string));
        Self {
            what: what.to_owned(),
            unit,
            better,
            cells: cells.collect(),
            is_plotted: true,
        }
    }

    pub(super) fn without_plot(mut self) -> Self {
        self.is_plotted = false;
        self
    }

    /// The text of each cell, and whether it is the best of the row. If a library has failed, none is, because that one might have won.
    pub(super) fn texts(&self) -> Vec<(String, bool)> {
        let figures: Option<Vec<f64>> = self.cells.iter().map(|cell| cell.clone().ok()).collect();
        let best = figures.into_iter().flatten().reduce(match self.better {
            Better::Less => f64::min,
            Better::More => f64::max,
        });
        let best = best.map(|best| self.unit.text(best));
        let text = |cell: &Result<f64, String>| {
            let text = cell
                .as_ref()
                .map_or("failed".to_owned(), |figure| self.unit.text(*figure));
            let is_best = best.as_ref() == Some(&text);
            (text, is_best)
        };
        self.cells.iter().map(text).collect()
    }
}

impl Unit {
    fn text(self, figure: f64) -> String {
        match self {
            Self::Seconds if figure.is_infinite() => "never".to_owned(),
            Self::Seconds if figure == 0.0 => "0 s".to_owned(),
            Self::Seconds if figure.abs() < 0.5 => format!("{:.0} ms", figure * 1e3),
            Self::Seconds => format!("{figure:.1} s"),
            Self::PerSecond => format!("{figure:.0}/s"),
            Self::Mib => format!("{figure:.0} MiB"),
        }
    }
}

impl fmt::Display for Table {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        writeln!(f, "| | {} |", self.libraries.join(" | "))?;
        writeln!(f, "|---|{}", "---|".repeat(self.libraries.len()))?;
        for row in &self.rows {
            let cell = |(text, is_best)| if is_best { format!("**{text}**") } else { text };
            let cells: Vec<_> = row.texts().into_iter().map(cell).collect();
            writeln!(f, "| {} | {} |", row.what, cells.join(" | "))?;
        }
        let mut failures = self.failures().into_iter();
        failures.try_for_each(|(library, why)| writeln!(f, "\n{library} failed: {why}"))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::election::rivals::plot;

    fn table(better: Better, second: Result<f64, Error>) -> Table {
        let results = [Ok(0.008), second, Ok(9.5), Ok(9.5), Ok(1.0)];
        Table::new(vec![Row::new("time", Unit::Seconds, better, &results, |s| *s)])
    }

    #[test]
    fn the_best_figures_are_marked_whoever_has_them() {
        let less = table(Better::Less, Ok(2.0)).to_string();
        assert!(less.ends_with("| time | **8 ms** | 2.0 s | 9.5 s | 9.5 s | 1.0 s |\n"));
        let more = table(Better::More, Ok(2.0)).to_string();
        assert!(more.ends_with("| time | 8 ms | 2.0 s | **9.5 s** | **9.5 s** | 1.0 s |\n"));
    }

    #[test]
    fn a_row_without_a_plot_is_only_in_the_table() {
        let row = table(Better::Less, Ok(2.0)).rows.remove(0);
        let table = Table::new(vec![row.without_plot()]);
        assert!(table.to_string().contains("8 ms"));
        assert!(!plot(&table).contains("8 ms"));
    }

    #[test]
    fn the_readme_and_its_picture_have_the_figures_of_the_benchmarks_page() {
        let read =
            |file| std::fs::read_to_string(format!("{}/../../{file}", env!("CARGO_MANIFEST_DIR"))).unwrap();
        let readme = read("README.md");
        let picture = read("docs/images/rivals.svg").replace(" ★ best", "");
        let page = read("docs/dev/benchmarks.md").replace("**", "");
        for (what, is_plotted) in [
            ("Graceful hand-over", true),
            ("Crash without a restart", true),
            ("Longest outage survived", false),
            ("Memory,", false),
        ] {
            let (_, row) = page.split_once(&format!("\n| {what}")).unwrap();
            let ours = row.split(" | ").nth(1).unwrap();
            assert!(readme.contains(ours), "{what}");
            assert_eq!(picture.contains(&format!(">{ours}<")), is_plotted, "{what}");
        }
    }

    #[test]
    fn a_rival_that_never_takes_over_is_shown_as_such() {
        let table = table(Better::Less, Ok(f64::INFINITY));
        assert!(table.to_string().contains("| time | **8 ms** | never | 9.5 s |"));
        let svg = plot(&table);
        assert!(svg.contains(">never<") && !svg.contains("NaN"));
    }

    #[test]
    fn a_rival_that_fails_is_shown_and_is_no_win() {
        let table = table(Better::Less, Err("it did not start".into()));
        let text = table.to_string();
        assert!(text.contains("| time | 8 ms | failed | 9.5 s |"));
        assert!(text.contains("kube-lease-manager failed: it did not start"));
        let svg = plot(&table);
        assert!(svg.contains(">failed<") && !svg.contains('★'));
    }
}
