//! Gets what a benchmark needs before it measures: the programs of other libraries, servers, and enough open files.

use std::{
    env,
    os::unix::process::CommandExt as _,
    path::{Path, PathBuf},
    process::{Command, Stdio},
};

use rustix::process::{Resource, getrlimit, setrlimit};

use crate::Error;

pub(crate) const REPOSITORY: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../..");

/// Runs a command in the root of the repository.
pub(crate) fn run(command: &mut Command) -> Result<(), Error> {
    match command.current_dir(REPOSITORY).status() {
        Ok(status) if status.success() => Ok(()),
        Ok(status) => Err(format!("{command:?} has failed ({status})").into()),
        Err(error) => Err(format!("cannot run {command:?}: {error}").into()),
    }
}

/// Builds `tools/rivals` with the profile of this program, and into its folder.
pub(crate) fn build_rivals(arguments: &[&str]) -> Result<(), Error> {
    let program = env::current_exe()?;
    let target = program
        .ancestors()
        .nth(2)
        .ok_or("this program is not in a target folder")?;
    run(Command::new("cargo")
        .args(["build", "--locked", "--manifest-path=tools/rivals/Cargo.toml"])
        .args([
            "--profile",
            if cfg!(debug_assertions) { "dev" } else { "release" },
        ])
        .arg("--target-dir")
        .arg(target)
        .args(arguments))
}

/// Builds `leasewarden-elector` with the library of the previous release, without optimizations. Returns its path.
pub(crate) fn build_released_elector() -> Result<PathBuf, Error> {
    let mut script = Command::new(format!("{REPOSITORY}/hack/released.sh"));
    let output = script.arg("elector").stderr(Stdio::inherit()).output()?;
    if !output.status.success() {
        return Err("cannot build an elector with the previous release".into());
    }
    Ok(Path::new(REPOSITORY).join(String::from_utf8(output.stdout)?.trim_end()))
}

/// Installs the servers that are not in `PATH`. If an installation fails, only the measurements with that server fail.
///
/// Call this first: it restarts the program with a longer `PATH`, because safe code cannot change its own environment.
pub(crate) fn install(servers: impl IntoIterator<Item = &'static str>) -> Result<(), Error> {
    let mut path: Vec<_> = env::split_paths(&env::var_os("PATH").unwrap_or_default()).collect();
    let before = path.len();
    for server in servers {
        if !path.iter().any(|folder| folder.join(server).exists()) {
            let mut script = Command::new(format!("{REPOSITORY}/hack/tools.sh"));
            let file = String::from_utf8(script.arg(server).stderr(Stdio::inherit()).output()?.stdout)?;
            path.extend(Path::new(file.trim_end()).parent().map(Path::to_owned));
        }
    }
    if path.len() == before {
        return Ok(());
    }
    let mut again = Command::new(env::current_exe()?);
    again
        .args(env::args_os().skip(1))
        .env("PATH", env::join_paths(path)?);
    Err(again.exec().into())
}

/// The elections have more pipes to other processes than the usual limit of 1,024 allows.
pub(crate) fn raise_open_file_limit() -> Result<(), Error> {
    let mut limit = getrlimit(Resource::Nofile);
    limit.current = limit.maximum;
    Ok(setrlimit(Resource::Nofile, limit)?)
}
