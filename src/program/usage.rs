//! Wrong usage that clap does not find or explain. It has an exit code of its own, so that nobody takes it for an outage.

use std::{ffi::OsString, fmt::Display};

use clap::error::{ContextKind, ContextValue, ErrorKind};

use super::print::without_secrets;
use crate::{
    lease::ConnectError,
    support::shell::{option, quote},
};

/// An option, or its variable, has a value that cannot work. The text says what to write.
#[derive(Debug, thiserror::Error)]
#[error("{0}")]
struct UsageError(String);

pub(crate) fn usage(problem: impl Display) -> anyhow::Error {
    UsageError(problem.to_string()).into()
}

pub(crate) fn is_usage(error: &anyhow::Error) -> bool {
    error.is::<UsageError>()
        || matches!(
            error.downcast_ref(),
            Some(ConnectError::Namespace(_) | ConnectError::Prefix(_) | ConnectError::PrefixWithExactName(_))
        )
}

fn unknown_subcommand(error: &clap::Error) -> Option<&str> {
    match (error.kind(), error.get(ContextKind::InvalidSubcommand)?) {
        (ErrorKind::InvalidSubcommand, ContextValue::String(name)) => Some(name),
        _ => None,
    }
}

/// Suggests our subcommand when the user has typed another tool's word for it. clap suggests only by spelling.
pub(crate) fn suggest_synonym(error: &mut clap::Error) {
    let ours = match unknown_subcommand(error) {
        Some("list" | "ls" | "get" | "show" | "describe") => "status",
        Some("lock" | "acquire" | "lead" | "elect" | "exec" | "start") => "run",
        Some("unlock") => "release",
        Some("unpause" | "unsuspend" | "unfreeze" | "uncordon" | "continue") => "resume",
        Some("stop" | "suspend" | "freeze" | "cordon") => "pause",
        Some("move" | "failover" | "switchover" | "handover" | "stepdown" | "resign") => "transfer",
        _ => return,
    };
    error.insert(
        ContextKind::SuggestedSubcommand,
        ContextValue::String(ours.to_owned()),
    );
}

/// Replaces clap's tip for an unknown option. Its advice, such as `-- --timeout`, would make the option a stream name or the command of `run`.
pub(crate) fn suggest_option(error: &mut clap::Error, subcommand: &str) {
    let option = match (error.kind(), error.get(ContextKind::InvalidArg)) {
        (ErrorKind::UnknownArgument, Some(ContextValue::String(option))) => option.as_str(),
        _ => return,
    };
    let is_misspelt = error.get(ContextKind::SuggestedArg).is_some();
    let tip = match (subcommand, option) {
        ("run", "--timeout" | "-w") => {
            "'--wait' limits the wait for the lock, and '--watchdog' limits the time of a job"
        }
        ("run", "--nonblock") => "'--no-wait' gives up at once if the lock is held",
        ("run", _) if !is_misspelt => {
            "options of your command follow that command: run STREAM -- COMMAND OPTIONS"
        }
        ("wait" | "transfer" | "pause", "--wait") => {
            "this command always waits. '--timeout' says for how long"
        }
        ("pause", "--duration" | "--ttl" | "--until") => "'--for' sets the length of the pause",
        ("status" | "checkpoint", "--json" | "--format") => {
            "'--output' sets the format, as in '--output json'"
        }
        _ => {
            // Keep clap's tip for an argument with a single dash, which may really be the name of a stream.
            if option.starts_with("--") {
                error.remove(ContextKind::Suggested);
            }
            return;
        }
    };
    error.remove(ContextKind::SuggestedArg);
    // Remove the usage line too, because it repeats the option that clap has guessed.
    error.remove(ContextKind::Usage);
    error.insert(ContextKind::Suggested, ContextValue::StyledStrs(vec![tip.into()]));
}

/// The advice for a subcommand that this operating system lacks.
pub(crate) fn unavailable(error: &clap::Error) -> Option<&'static str> {
    match unknown_subcommand(error)? {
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
pub(crate) fn missing_dashes(command: &clap::Command, args: &[OsString]) -> Option<String> {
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
