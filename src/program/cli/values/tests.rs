//! One table for all options and variables. They come from clap's definition, so a new one is tested too.

use std::{env, path::PathBuf, process, time::Duration};

use clap::FromArgMatches;

use super::*;
use crate::{
    Ttl,
    program::cli::entry::{Cli, definition},
};

/// Tells a child process of the test which subcommand to parse.
const CHILD: &str = "SUBCOMMAND_TO_PARSE";

/// Values as people type them, each with its plain spelling, or with `None` if it must be refused.
fn table(arg: &Arg) -> Vec<(String, Option<String>)> {
    let choices = arg.get_possible_values();
    let rows: &[(&str, Option<&str>)] = if is::<bool>(arg) {
        &[
            ("False", Some("false")),
            ("0", Some("false")),
            ("off", Some("false")),
            ("TRUE", Some("true")),
            ("yes", Some("true")),
            ("maybe", None),
        ]
    } else if is::<Duration>(arg) || is::<Ttl>(arg) {
        &[
            ("1d", Some("24h")),
            ("1w 12h", Some("180h")),
            ("1.5m", Some("90s")),
            (" 2 minutes\r", Some("120s")),
            ("15", None),
            ("-1d", None),
            ("1 month", None),
        ]
    } else if arg.get_value_names().is_some_and(|names| names[0] == "ADDRESS") {
        &[
            ("localhost:7070", Some("localhost:7070")),
            ("[::1]:7070", Some("[::1]:7070")),
            ("7070", None),
            (":70700", None),
        ]
    } else if arg.get_long() == Some("keep-lease") {
        &[
            (" shop/007\r", Some("shop/007")),
            ("orders", None),
            ("shop/", None),
        ]
    } else if arg.get_long() == Some("opt-in-service-account") {
        &[
            ("shop:007", Some("shop:007")),
            ("shop/007", None),
            ("shop:", None),
        ]
    } else if is::<u8>(arg) || is::<u32>(arg) || is::<u64>(arg) || is::<usize>(arg) {
        &[("010", Some("10")), ("-1", None), ("1,5", None)]
    } else if is::<String>(arg) || is::<PathBuf>(arg) {
        &[("007", Some("007"))]
    } else if arg.get_long() == Some("for") {
        &[
            ("Held", Some("held")),
            ("Holder=A", Some("holder=A")),
            ("holder=", None),
        ]
    } else {
        assert!(!choices.is_empty(), "add rows for the type of {}", arg.get_id());
        &[("nonsense", None)]
    };
    let rows = rows
        .iter()
        .map(|(typed, plain)| ((*typed).to_owned(), plain.map(str::to_owned)));
    let choices = choices.iter().map(|choice| {
        (
            choice.get_name().to_uppercase(),
            Some(choice.get_name().to_owned()),
        )
    });
    rows.chain(choices).collect()
}

/// Each option, with its subcommand.
fn options() -> Vec<(String, Arg)> {
    let mut all = Vec::new();
    for command in definition(false)
        .get_subcommands()
        .filter(|command| !command.is_hide_set())
    {
        let options = command.get_arguments().filter(|arg| arg.get_long().is_some());
        all.extend(options.map(|arg| (command.get_name().to_owned(), arg.clone())));
    }
    assert!(all.len() > 50);
    all
}

/// The settings that a subcommand gets, or `None` if it refuses the option.
fn parse(subcommand: &str, option: Option<String>) -> Option<String> {
    let command = lenient(definition(false)).args_override_self(true);
    let mut words = vec!["leasewarden", subcommand];
    words.extend((subcommand == "wait").then_some("--for=free"));
    words.extend((subcommand == "pause").then_some("--reason=why"));
    let option = option.unwrap_or_default();
    words.extend(Some(&*option).filter(|option| !option.is_empty()));
    for arg in command.find_subcommand(subcommand).unwrap().get_positionals() {
        words.extend(arg.is_last_set().then_some("--"));
        words.extend(arg.is_required_set().then_some("1"));
    }
    let matches = command.try_get_matches_from(words).ok()?;
    Some(format!("{:?}", Cli::from_arg_matches(&matches).unwrap()))
}

fn parse_option(subcommand: &str, arg: &Arg, value: &str) -> Option<String> {
    let name = arg.get_long().unwrap();
    let option = if arg.get_action().takes_values() {
        Some(format!("--{name}={value}"))
    } else {
        (value == "true").then(|| format!("--{name}"))
    };
    parse(subcommand, option)
}

#[test]
fn each_option_takes_values_as_people_type_them() {
    for (subcommand, arg) in options()
        .iter()
        .filter(|(_, arg)| arg.get_action().takes_values())
    {
        for (typed, plain) in table(arg) {
            let what = format!("{subcommand} {}={typed:?}", arg.get_id());
            let expected = plain.map(|plain| parse_option(subcommand, arg, &plain).expect(&what));
            assert_eq!(parse_option(subcommand, arg, &typed), expected, "{what}");
        }
    }
}

mod long {
    use super::*;

    #[test]
    fn each_variable_works_as_its_option_and_may_be_empty() {
        // Only unsafe code can change the environment of this process, so the test starts itself for each row.
        if let Ok(subcommand) = env::var(CHILD) {
            eprint!("{}", parse(&subcommand, None).unwrap_or("refused".to_owned()));
            return;
        }
        for (subcommand, arg) in &options() {
            let Some(variable) = arg.get_env() else { continue };
            let check = |typed: &str, expected: &str| {
                let output = process::Command::new(env::current_exe().unwrap())
                    .args(["each_variable_works_as_its_option", "--nocapture"])
                    .env(CHILD, subcommand)
                    .env(variable, typed)
                    .output();
                assert_eq!(
                    String::from_utf8(output.unwrap().stderr).unwrap(),
                    expected,
                    "{subcommand} {}={typed:?}",
                    variable.display()
                );
            };
            for (typed, plain) in table(arg) {
                let expected = plain.map(|plain| parse_option(subcommand, arg, &plain).unwrap());
                check(&typed, expected.as_deref().unwrap_or("refused"));
            }
            // An empty store is refused only when it is used, because `checkpoint` may not need it.
            let has_meaning =
                variable == "LEASEWARDEN_STORE" || arg.get_help().unwrap().to_string().contains("If empty");
            let expected = if variable == "LEASEWARDEN_TOKEN_FILE" {
                Some("refused".to_owned())
            } else if has_meaning {
                parse_option(subcommand, arg, "")
            } else {
                parse(subcommand, None)
            };
            check("", &expected.unwrap());
        }
    }
}
