//! Quotes the words of a command that a person may paste into a shell.

use super::text::needs_escape;

/// An option for a shell. With the `=`, its value may begin with a dash.
pub(crate) fn option(name: &str, value: &str) -> String {
    format!("--{name}={}", quote(value))
}

/// One word for bash or zsh.
pub(crate) fn quote(text: &str) -> String {
    match shlex::try_quote(text) {
        Ok(quoted) if !text.contains(needs_escape) => quoted.into_owned(),
        // shlex leaves control characters as they are. A terminal would obey them when they are pasted, and the dashboard would hide them.
        _ => format!("$'{}'", text.as_bytes().escape_ascii()),
    }
}

#[cfg(all(test, unix))]
mod tests {
    use super::*;

    #[test]
    fn bash_reads_a_quoted_name_as_it_was() {
        for name in [
            "a/b",
            "a b",
            "it's",
            "$(date)",
            "`date`",
            "*",
            "~",
            "!!",
            "a\\",
            "ü\u{202e}'\nb",
            "\u{1b}[0m",
        ] {
            let quoted = quote(name);
            assert!(!quoted.contains(needs_escape), "{quoted:?}");
            let mut bash = std::process::Command::new("bash");
            let output = bash
                .args(["-c", &format!("printf '<%s>' {quoted}")])
                .output()
                .unwrap();
            assert_eq!(String::from_utf8(output.stdout).unwrap(), format!("<{name}>"));
        }
    }
}
