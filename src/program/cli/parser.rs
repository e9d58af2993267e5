//! The subcommands.

use clap::{CommandFactory, Parser, Subcommand};

use super::help;
#[cfg(target_os = "linux")]
use crate::program::run;
#[cfg(unix)]
use crate::program::serve;
use crate::program::{
    checkpoint,
    commands::{completion, control, crd, history, release, selftest, status, verify, wait, who},
    dashboard, doctor, operator,
};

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
