//! How the subcommands print: results on standard output, and everything else on standard error.

use std::{
    fmt::Display,
    io::{self, Write},
    time::Duration,
};

use crate::program::text::printable;

/// Shown in a table if there is no value, as in kubectl.
pub(crate) const NONE: &str = "<none>";

/// Tables are no wider, unless the user asks for it.
const COLUMNS: usize = 80;
const GAP: usize = 2;

/// Prints a message on standard error.
pub(crate) fn note(text: impl Display) {
    // If nobody reads standard error, there is nobody to tell.
    let _ = writeln!(
        io::stderr(),
        "leasewarden: {}",
        printable(text.to_string().trim_end())
    );
}

/// Asks a question on standard error. Only a yes counts.
pub(crate) fn is_confirmed(question: &str) -> Result<bool, String> {
    let mut answer = String::new();
    write!(io::stderr(), "{question} [y/N] ")
        .and_then(|()| io::stdin().read_line(&mut answer))
        .map_err(|error| format!("cannot ask for confirmation: {error}"))?;
    Ok(["y", "yes"].contains(&answer.trim().to_lowercase().as_str()))
}

/// Prints a step of a check or a change. That goes on if the reader has gone, as in `doctor | head -1`, because its exit code still counts.
pub(crate) fn step(text: &str) -> io::Result<()> {
    match writeln!(io::stdout(), "{}", printable(text)) {
        Err(error) if error.kind() == io::ErrorKind::BrokenPipe => Ok(()),
        result => result,
    }
}

/// A table whose columns stay aligned when more rows follow later.
pub(crate) struct Table {
    widths: Vec<usize>,
    limit: usize,
    /// How many columns are shortened. Those after them are printed in full, beyond the limit.
    fitted: usize,
}

impl Table {
    /// A table that shortens long texts in the middle to fit a terminal, unless it is `wide`.
    pub(crate) fn new(wide: bool) -> Self {
        let limit = if wide { usize::MAX } else { COLUMNS + GAP };
        Self {
            widths: Vec::new(),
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

    pub(crate) fn print(&mut self, rows: &[Vec<String>]) -> io::Result<()> {
        for row in rows {
            self.widths.resize(row.len(), 0);
            for (width, cell) in self.widths.iter_mut().zip(row) {
                *width = printable(cell).chars().count().max(*width);
            }
        }
        let count = self.fitted.min(self.widths.len());
        let fitted = &mut self.widths[..count];
        while fitted.iter().map(|width| width + GAP).sum::<usize>() > self.limit
            && let Some(widest) = fitted.iter_mut().max()
        {
            *widest -= 1;
        }
        let mut out = io::stdout().lock();
        for row in rows {
            let cells = row.iter().zip(&self.widths);
            let cells =
                cells.map(|(cell, &width)| format!("{:width$}", elide(cell, width), width = width + GAP));
            writeln!(out, "{}", cells.collect::<Vec<_>>().concat().trim_end())?;
        }
        Ok(())
    }
}

/// A URL without its user, its password and its options, except the option that chooses a database.
pub(crate) fn without_secrets(url: &str) -> String {
    let (scheme, rest) = url.split_once(':').unwrap_or((url, ""));
    let (place, options) = rest.split_once(['?', '#']).unwrap_or((rest, ""));
    let option_has_at = place.rsplit_once('@').is_some_and(|(before, _)| {
        before
            .split([',', ';', '&'])
            .skip(1)
            .any(|part| part.contains('='))
    });
    if option_has_at || options.contains('@') {
        // Either side of it may be a password.
        return format!("{scheme}://…");
    }
    let place = place
        .rsplit_once('@')
        .map_or(place.to_owned(), |(_, host)| format!("//{host}"));
    // Some drivers put options into the list of hosts: HOST,password=SECRET.
    if let Some((before, _)) = place.split_once('=') {
        return format!("{scheme}:{before}=…");
    }
    let database = |option: &str| option.strip_prefix("db=")?.parse::<u32>().ok();
    match options.split('&').find_map(database) {
        Some(database) => format!("{scheme}:{place}?db={database}"),
        None => format!("{scheme}:{place}"),
    }
}

/// Shortens a text in the middle. The name of an instance begins with its program, and ends with what is unique.
fn elide(text: &str, width: usize) -> String {
    let text: Vec<_> = printable(text).chars().collect();
    if text.len() <= width {
        return text.into_iter().collect();
    }
    let end = width / 2;
    let begin = width.saturating_sub(end + 1);
    let (begin, end) = (&text[..begin], &text[text.len() - end..]);
    begin.iter().chain(&['…']).chain(end).collect()
}

/// How long something took or takes, in one unit, as in kubectl.
pub(crate) fn short(time: Duration) -> String {
    match time.as_secs() {
        seconds @ 0..120 => format!("{seconds}s"),
        seconds @ 120..7200 => format!("{}m", seconds / 60),
        seconds @ 7200..172_800 => format!("{}h", seconds / 3600),
        seconds => format!("{}d", seconds / 86_400),
    }
}

/// Like [`short`], for the time from one moment to a later one.
pub(crate) fn between(from: jiff::Timestamp, to: jiff::Timestamp) -> String {
    short(to.duration_since(from).try_into().unwrap_or_default())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_long_text_keeps_its_beginning_and_its_end() {
        let holder = "orders-6c9f-b7wnq_6b398be920b2";
        assert_eq!(elide(holder, 30), holder);
        assert_eq!(elide(holder, 20), "orders-6c…398be920b2");
        assert_eq!(elide("a\u{1b}[31m", 11), r"a\u001b[31m");
    }

    #[test]
    fn a_url_is_shown_without_secrets() {
        for (url, shown) in [
            ("redis://me:p@ss@host:1/2", "redis://host:1/2"),
            (
                "redis+unix:///socket?pass=secret&db=2",
                "redis+unix:///socket?db=2",
            ),
            ("redis+unix:///socket?pass=p@ss", "redis+unix://…"),
            (
                "valkeys+sentinel://:secret@a:1,b:2/shop?sentinel_password=secret",
                "valkeys+sentinel://a:1,b:2/shop",
            ),
            ("redis+cluster://:secret@a,redis://:secret@b", "redis+cluster://b"),
            (
                "redis+cluster://a,password=secret",
                "redis+cluster://a,password=…",
            ),
            ("redis+cluster://a,password=p@ss", "redis+cluster://…"),
            ("rediss://:c2VjcmV0=@host", "rediss://host"),
            ("redis://host?db=2;password=secret", "redis://host"),
            ("mongodb://me:1?2@host/shop", "mongodb://…"),
            (
                "mongodb://a,b/shop?tlsCertificateKeyFilePassword=secret",
                "mongodb://a,b/shop",
            ),
        ] {
            assert_eq!(without_secrets(url), shown);
        }
    }

    #[test]
    fn a_table_fits_a_terminal_unless_it_is_wide() {
        let row = vec!["orders".to_owned(), "x".repeat(200), "12s".to_owned()];
        for (wide, widths) in [(false, [6, 67, 3]), (true, [6, 200, 3])] {
            let mut table = Table::new(wide);
            table.print(std::slice::from_ref(&row)).unwrap();
            assert_eq!(table.widths, widths);
        }
    }
}
