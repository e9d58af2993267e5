//! Lets `verify` find the lock of the `leasewarden run` that started it.
//!
//! `run` passes its options in separate `LEASEWARDEN_RUN_*` variables. If it set `LEASEWARDEN_NAMESPACE` or `KUBECONFIG` instead, a
//! nested `run` would take a different lock, and kubectl would use a different cluster.

use std::{env, ffi::OsString};

use clap::{ArgMatches, Command};

use crate::StreamName;

/// The id of each option, and its variable.
const OPTIONS: [(&str, &str); 6] = [
    ("store", "LEASEWARDEN_RUN_STORE"),
    ("namespace", "LEASEWARDEN_RUN_NAMESPACE"),
    ("name_prefix", "LEASEWARDEN_RUN_NAME_PREFIX"),
    ("exact_name", "LEASEWARDEN_RUN_EXACT_NAME"),
    ("kubeconfig", "LEASEWARDEN_RUN_KUBECONFIG"),
    ("context", "LEASEWARDEN_RUN_CONTEXT"),
];

/// Tells the command of `run` where its lock is. Paths are absolute, because the command may change its directory.
#[cfg(target_os = "linux")]
pub(crate) fn export(store: &super::store::Store, command: &mut std::process::Command) {
    let locks = &store.locks;
    let kubeconfig = locks.cluster.kubeconfig.as_ref();
    let values = [
        Some(store.absolute()),
        locks.namespace.as_ref().map(Into::into),
        locks.name_prefix.as_ref().map(Into::into),
        locks.exact_name.then(|| "true".into()),
        kubeconfig.and_then(|file| Some(std::path::absolute(file).ok()?.into())),
        locks.cluster.context.as_ref().map(Into::into),
    ];
    for ((_, variable), value) in OPTIONS.into_iter().zip(values) {
        match value {
            Some(value) => command.env(variable, value),
            None => command.env_remove(variable),
        };
    }
}

/// Parses the arguments. For a `verify` of the stream that the enclosing `run` leads, the options of that `run` are the defaults.
pub(crate) fn parse(command: &Command, args: &[OsString]) -> Result<ArgMatches, clap::Error> {
    let matches = command.clone().try_get_matches_from(args)?;
    let verify = matches.subcommand_matches("verify");
    let stream = verify.and_then(|verify| verify.get_one::<StreamName>("stream"));
    if stream.is_none_or(|stream| env::var("LEASEWARDEN_STREAM").as_deref() != Ok(stream.as_str())) {
        return Ok(matches);
    }
    let exported = OPTIONS
        .into_iter()
        .filter(|(_, variable)| env::var_os(variable).is_some());
    let inherit = |verify| {
        exported.fold(verify, |verify: Command, (id, variable)| {
            verify.mut_arg(id, |option| option.env(variable))
        })
    };
    command
        .clone()
        .mut_subcommand("verify", inherit)
        .try_get_matches_from(args)
}
