//! Explains arguments that clap has refused, where its own message would not help.

use std::ffi::OsString;

use clap::{
    Command,
    error::{ContextKind, ContextValue, ErrorKind},
};

use crate::{
    program::print::{note, without_secrets},
    support::shell::{option, quote},
};

/// Prints what is wrong with the arguments, or the help or the version that was asked for.
pub(super) fn explain(mut error: clap::Error, command: &Command, args: &[OsString]) {
    let advice = match (error.kind(), args.get(1).and_then(|name| name.to_str())) {
        (ErrorKind::UnknownArgument, Some("run")) => missing_dashes(command, args),
        (ErrorKind::InvalidSubcommand, Some(name)) => unavailable(name).map(str::to_owned),
        _ => None,
    };
    if let Some(advice) = advice {
        return note(advice);
    }
    if error.kind() == ErrorKind::InvalidSubcommand
        && let Some(ours) = args.get(1).and_then(|name| synonym(name.to_str()?))
    {
        let ours = ContextValue::String(ours.to_owned());
        error.insert(ContextKind::SuggestedSubcommand, ours);
    }
    // For an unknown option, clap suggests `-- --timeout`, which would make it the name of a stream or the command of `run`.
    if error
        .get(ContextKind::InvalidArg)
        .is_some_and(|word| word.to_string().starts_with("--"))
    {
        error.remove(ContextKind::Suggested);
    }
    // Ignore a failed write, because the pipe may be closed, as in `leasewarden --help | head -1`.
    let _ = error.print();
}

/// Our subcommand for another tool's word. clap goes by the spelling, and would suggest `history` for both `list` and `stop`.
fn synonym(theirs: &str) -> Option<&'static str> {
    Some(match theirs {
        "list" | "ls" | "get" | "show" | "describe" => "status",
        "lock" | "acquire" | "lead" | "elect" | "exec" | "start" => "run",
        "unlock" => "release",
        "unpause" | "unsuspend" | "unfreeze" | "uncordon" | "continue" => "resume",
        "stop" | "suspend" | "freeze" | "cordon" => "pause",
        "move" | "failover" | "switchover" | "handover" | "stepdown" | "resign" => "transfer",
        _ => return None,
    })
}

/// The advice for a subcommand that this operating system lacks.
fn unavailable(subcommand: &str) -> Option<&'static str> {
    match subcommand {
        "run" if cfg!(target_os = "linux") => None,
        "run" if cfg!(unix) => Some(
            "`run` needs Linux. Use it in a container, or use `leasewarden serve` with the client for Python, Node.js or Java",
        ),
        "run" | "serve" if cfg!(windows) => {
            Some("`run` and `serve` do not work on Windows. Use the Linux binary in WSL 2, or in a container")
        }
        _ => None,
    }
}

/// The advice for `run orders date`, if a missing `--` is all that is wrong with the arguments.
fn missing_dashes(command: &Command, args: &[OsString]) -> Option<String> {
    // The advice below would turn such an option on, and run the program `false`.
    let mut pairs = args.array_windows().take_while(|[word, _]| word != "--");
    if let Some([option, value]) =
        pairs.find(|[word, next]| word == "--crash-takeover" && (next == "true" || next == "false"))
    {
        return Some(format!(
            "write {}={}, without a space",
            option.display(),
            value.display()
        ));
    }
    let corrected = (3..args.len()).find_map(|at| {
        let (ours, theirs) = args.split_at(at);
        // Word processors turn -- into a dash.
        let theirs = &theirs[usize::from(theirs[0] == "–" || theirs[0] == "—")..];
        let is_option = theirs.first()?.to_string_lossy().starts_with('-');
        let line = [ours, &["--".into()], theirs].concat();
        (!is_option && command.clone().try_get_matches_from(&line).is_ok()).then_some(line)
    })?;
    let words: Vec<_> = corrected[1..]
        .iter()
        .map(|word| shown(&word.to_string_lossy()))
        .collect();
    Some(format!(
        "write -- before your command, and the options of run before the --: {} {}",
        command.get_bin_name().unwrap_or(command.get_name()),
        words.join(" ")
    ))
}

/// An argument for a shell. A URL with a password is left out, because the message may end up in a log.
fn shown(word: &str) -> String {
    let hide = |value: &str| value.contains("://") && without_secrets(value) != value;
    match word.strip_prefix("--").and_then(|word| word.split_once('=')) {
        Some((name, value)) if quote(name) == name => option(name, if hide(value) { "URL" } else { value }),
        _ => quote(if hide(word) { "URL" } else { word }),
    }
}
