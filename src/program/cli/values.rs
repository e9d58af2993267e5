//! Rules for all options and variables. They are applied to clap's definition, so a new option follows them too.

use std::any::TypeId;

use clap::{Arg, ArgMatches, Command, builder::BoolishValueParser, error::ErrorKind};

use crate::{
    StreamName,
    lease::Naming,
    program::{http::Address, process::warn_of_typo},
};

/// Accepts values as people and templates write them: an empty variable, `False`, `1` or `JSON`.
pub(crate) fn lenient(command: Command) -> Command {
    command.mut_subcommands(lenient).mut_args(|mut arg| {
        let is_empty = arg
            .get_env()
            .and_then(std::env::var_os)
            .is_some_and(|value| value.is_empty());
        // Treat an empty variable as unset, with three exceptions. An empty address switches a port of the operator off. An empty token
        // file or store must stay an error, because the default would switch authentication off, or take other locks.
        let is_kept = ["token_file", "store"].contains(&arg.get_id().as_str()) || is::<Option<Address>>(&arg);
        if is_empty && !is_kept {
            arg = arg.env(None);
        }
        if is::<bool>(&arg) {
            arg.value_parser(BoolishValueParser::new())
        } else {
            let has_choices = !arg.get_possible_values().is_empty();
            arg.ignore_case(has_choices)
        }
    })
}

fn is<T: 'static>(arg: &Arg) -> bool {
    arg.get_value_parser().type_id() == TypeId::of::<T>()
}

/// Warns of a typo in the stream name, and refuses a stream that `--exact-name` cannot give a Lease.
pub(crate) fn check_stream(matches: &ArgMatches) -> Result<(), clap::Error> {
    if let Some((_, matches)) = matches.subcommand()
        && let Ok(Some(stream)) = matches.try_get_one::<StreamName>("stream")
    {
        // A subcommand that has a log warns by itself, after it has started the log.
        if !matches.ids().any(|id| id == "log") {
            warn_of_typo("stream name", stream.as_str());
        }
        if let Ok(Some(true)) = matches.try_get_one::<bool>("exact_name")
            && let Err(error) = Naming::Exact.check(stream.as_str())
        {
            return Err(clap::Error::raw(ErrorKind::ValueValidation, format!("{error}\n")));
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests;
