//! `leasewarden completion`: completes commands and options in a shell, and after `kubectl leasewarden`.

use std::{
    ffi::OsString,
    io::{self, Write},
};

use clap_complete::{Shell, engine::complete};

/// Print a completion script for your shell.
///
/// Bash, in ~/.bashrc:
///
///   source <(leasewarden completion bash)
///
/// Zsh and fish:
///
///   leasewarden completion zsh > "${fpath[1]}/_leasewarden"
///   leasewarden completion fish > ~/.config/fish/completions/leasewarden.fish
///
/// To use this program as `kubectl leasewarden`, also with completion, create two
/// links in the folder that contains it. This folder must be in your $PATH:
///
///   ln -s leasewarden kubectl-leasewarden
///   ln -s leasewarden kubectl_complete-leasewarden
///
/// Exit codes: 0 for success, 2 for wrong usage.
#[derive(Debug, clap::Args)]
#[command(verbatim_doc_comment)]
pub(crate) struct Args {
    /// Your shell.
    #[arg(value_enum)]
    shell: Shell,
}

pub(crate) fn script(args: &Args, mut command: clap::Command) -> String {
    // Generate into a buffer, because `generate` panics if it writes to a closed standard output.
    let mut script = Vec::new();
    clap_complete::generate(args.shell, &mut command, "leasewarden", &mut script);
    String::from_utf8_lossy_owned(script)
}

/// Prints the completions of the last argument, in the format that kubectl expects from its plugins. The first argument is the name of the
/// program.
pub(crate) fn for_kubectl(mut command: clap::Command, args: Vec<OsString>) -> anyhow::Result<()> {
    let last = args.len().saturating_sub(1);
    let wants_options = args[last].to_string_lossy().starts_with('-');
    let mut out = io::stdout().lock();
    for candidate in complete(&mut command, args, last, None)? {
        let value = candidate.get_value().to_string_lossy();
        if value.starts_with('-') == wants_options {
            let help = candidate.get_help().map_or_default(ToString::to_string);
            writeln!(out, "{value}\t{}", help.lines().next().unwrap_or_default())?;
        }
    }
    // Tells kubectl not to add the names of files.
    writeln!(out, ":4")?;
    Ok(())
}
