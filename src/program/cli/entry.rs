//! Lists the subcommands, starts the one that the arguments name, and turns its result into an exit code.

use std::{
    error::Error,
    io::{self, Write},
    path::Path,
    process::ExitCode,
};

use clap::{CommandFactory, FromArgMatches, Parser, Subcommand};

use super::{help, mistakes, reference, values};
#[cfg(target_os = "linux")]
use crate::program::run;
#[cfg(unix)]
use crate::program::serve;
use crate::{
    lock::chain,
    program::{
        checkpoint,
        commands::{completion, control, crd, history, release, selftest, status, verify, wait, who},
        dashboard, doctor, operator,
        options::inherit,
        print::note,
        process::block_on,
        usage::is_usage,
    },
};

const FAILURE: u8 = 1;
/// The exit code after an error, for the subcommands that exit with 1 for the answer "no".
const NO_ANSWER: u8 = 2;
/// The exit code of clap for wrong usage. `run` has its own.
const USAGE: u8 = 2;

/// Leader election and locks for services on Kubernetes.
#[derive(Debug, Parser)]
#[command(name = "leasewarden", version, propagate_version = true)]
pub(crate) struct Cli {
    #[command(subcommand)]
    pub(crate) command: Command,
}

#[derive(Debug, Subcommand)]
pub(crate) enum Command {
    #[cfg(target_os = "linux")]
    Run(Box<run::Args>),
    #[cfg(target_os = "linux")]
    #[command(hide = true)]
    Supervise(run::Supervise),
    #[cfg(unix)]
    Serve(serve::Args),
    Status(Box<status::Args>),
    Dashboard(Box<dashboard::Args>),
    Who(who::Args),
    Wait(wait::Args),
    History(history::Args),
    Verify(verify::Args),
    Transfer(control::Transfer),
    Pause(control::Pause),
    Resume(control::Resume),
    Release(release::Args),
    Checkpoint(checkpoint::Args),
    Doctor(Box<doctor::Args>),
    Selftest(selftest::Args),
    Operator(Box<operator::Args>),
    Crd(crd::Args),
    Completion(completion::Args),
    /// Print the version.
    Version,
    /// Print docs/command-line.md.
    #[command(hide = true)]
    Reference,
}

/// The command line. As a plugin of kubectl, its help says `kubectl leasewarden`.
pub(crate) fn definition(is_plugin: bool) -> clap::Command {
    let command = Cli::command();
    if !is_plugin {
        return help::grouped(command, "leasewarden");
    }
    let names: Vec<_> = command
        .get_subcommands()
        .map(|command| command.get_name().to_owned())
        .collect();
    help::grouped(command, "kubectl leasewarden")
        .bin_name("kubectl leasewarden")
        .mut_subcommands(|command| {
            let Some(help) = command.get_long_about() else {
                return command;
            };
            let help = names.iter().fold(help.to_string(), |help, name| {
                help.replace(
                    &format!("leasewarden {name}"),
                    &format!("kubectl leasewarden {name}"),
                )
            });
            command.long_about(help)
        })
}

/// Runs the program with the process's arguments.
pub fn main() -> ExitCode {
    #[cfg(all(target_os = "linux", target_env = "gnu", target_feature = "crt-static"))]
    crate::program::name_service::use_builtin();
    crate::election::exit::never_wait();
    let args: Vec<_> = std::env::args_os().collect();
    let program = args.first().and_then(|program| Path::new(program).file_stem());
    let program = program.unwrap_or_default().to_string_lossy().into_owned();
    if program == "kubectl_complete-leasewarden" {
        return done(completion::for_kubectl(definition(true), args));
    }
    let is_plugin = program == "kubectl-leasewarden";
    let command = values::lenient(definition(is_plugin));
    let parsed = inherit::parse(&command, &args).and_then(|matches| {
        values::check_stream(&matches)?;
        Cli::from_arg_matches(&matches)
    });
    let cli = match parsed {
        Ok(cli) => cli,
        Err(error) => {
            let code = match args.get(1) {
                _ if !error.use_stderr() => 0,
                #[cfg(target_os = "linux")]
                Some(subcommand) if subcommand == "run" => run::exit::USAGE,
                _ => USAGE,
            };
            mistakes::explain(error, &command, &args);
            return code.into();
        }
    };
    match cli.command {
        #[cfg(target_os = "linux")]
        Command::Run(args) => run::run(&args),
        #[cfg(target_os = "linux")]
        Command::Supervise(args) => exit_code(run::supervisor::run(&args), run::exit::OTHER_FAILURE),
        #[cfg(unix)]
        Command::Serve(args) => done(serve::run(args)),
        Command::Status(args) => done(block_on(status::run(*args))),
        Command::Dashboard(args) => done(dashboard::run(&args, is_plugin)),
        Command::Who(args) => answer(block_on(who::run(args)), NO_ANSWER),
        Command::Wait(args) => answer(block_on(wait::run(args)), NO_ANSWER),
        Command::History(args) => done(block_on(history::run(args))),
        Command::Verify(args) => answer(block_on(verify::run(args)), NO_ANSWER),
        Command::Transfer(args) => done(block_on(control::transfer(args))),
        Command::Pause(args) => done(block_on(control::pause(args))),
        Command::Resume(args) => done(block_on(control::resume(args))),
        Command::Release(args) => done(block_on(release::run(args))),
        Command::Checkpoint(args) => done(block_on(checkpoint::run(args))),
        Command::Doctor(args) => answer(block_on(doctor::run(*args)), FAILURE),
        Command::Selftest(args) => done(block_on(selftest::run(args))),
        Command::Operator(args) => done(operator::run(*args)),
        Command::Crd(_) => done(crd::yaml().and_then(|yaml| print(&yaml))),
        Command::Completion(args) => done(print(&completion::script(&args, Cli::command()))),
        Command::Version => done(print(&Cli::command().render_version())),
        Command::Reference => done(print(&reference::page(Cli::command()))),
    }
}

fn print(text: &str) -> anyhow::Result<()> {
    Ok(io::stdout().write_all(text.as_bytes())?)
}

fn done(result: anyhow::Result<()>) -> ExitCode {
    exit_code(result.map(|()| ExitCode::SUCCESS), FAILURE)
}

fn answer(result: anyhow::Result<bool>, on_error: u8) -> ExitCode {
    let code = |yes| if yes { ExitCode::SUCCESS } else { ExitCode::FAILURE };
    exit_code(result.map(code), on_error)
}

/// Prints the error, if there is one.
fn exit_code(result: anyhow::Result<ExitCode>, on_error: u8) -> ExitCode {
    let is_broken_pipe = |error: &io::Error| error.kind() == io::ErrorKind::BrokenPipe;
    // Unlike anyhow's own `downcast_ref`, this does not see through a context. An error with one is no failure to print the result.
    let is_closed = |error: &(dyn Error + 'static)| error.downcast_ref().is_some_and(is_broken_pipe);
    match result {
        Ok(code) => code,
        // A closed pipe is not an error: its reader has read enough, as in `leasewarden status | head -1`.
        Err(error) if is_closed(&*error) => ExitCode::SUCCESS,
        Err(error) => {
            note(chain(&*error));
            ExitCode::from(if is_usage(&error) { USAGE } else { on_error })
        }
    }
}
