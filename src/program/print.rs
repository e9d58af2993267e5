//! How the subcommands print: results on standard output, and everything else on standard error.

use std::{
    fmt::Display,
    io::{self, Write},
    time::Duration,
};

use anyhow::Context;

use crate::program::text::printable;

/// Shown in a table if there is no value, as in kubectl.
pub(crate) const NONE: &str = "<none>";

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
pub(crate) fn is_confirmed(question: &str) -> anyhow::Result<bool> {
    let mut answer = String::new();
    write!(io::stderr(), "{question} [y/N] ")
        .and_then(|()| io::stdin().read_line(&mut answer))
        .context("cannot ask for confirmation")?;
    Ok(["y", "yes"].contains(&answer.trim().to_lowercase().as_str()))
}

/// Prints an answer, or a step of a check or a change. Ignores a closed pipe, as in `doctor | head -1`, because the exit code still counts.
pub(crate) fn step(text: &str) -> io::Result<()> {
    match writeln!(io::stdout(), "{}", printable(text)) {
        Err(error) if error.kind() == io::ErrorKind::BrokenPipe => Ok(()),
        result => result,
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
        // Show only the scheme, because the text on either side of the `@` may be a password.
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
}
