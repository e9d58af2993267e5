//! Starts the command as a shell would, or says why it does not start.

use std::{
    env,
    ffi::{CString, OsStr, OsString},
    fs::File,
    io::{self, BufRead, BufReader, Read},
    os::unix::ffi::OsStrExt,
    path::{Path, PathBuf},
};

use nix::{
    errno::Errno,
    spawn::{PosixSpawnAttr, PosixSpawnFileActions, PosixSpawnFlags, posix_spawnp},
    sys::signal::{SigSet, Signal},
    unistd::{AccessFlags, Pid, access},
};

use super::exit::{CANNOT_RUN, NOT_FOUND};
use crate::program::print::note;

const CRLF: &str = "it has Windows line endings (CRLF). Convert it with dos2unix";

/// Starts the command in a process group of its own. If that fails, says why, and returns the exit code.
pub(super) fn spawn(program: &OsStr, arguments: &[OsString]) -> Result<Pid, u8> {
    let mut started = spawn_in_group(program, arguments);
    // Shells and execvp take a text file without #! for a shell script.
    if started == Err(Errno::ENOEXEC)
        && let Some(file) = find(program)
        && !first_line(&file).contains('\0')
    {
        started = spawn_in_group("/bin/sh".as_ref(), &[&[file.into()], arguments].concat());
    }
    started.map_err(|error| {
        let cause = cause(program, error).unwrap_or_else(|| io::Error::from(error).to_string());
        note(format!("cannot run {}: {cause}", program.display()));
        if error == Errno::ENOENT {
            NOT_FOUND
        } else {
            CANNOT_RUN
        }
    })
}

/// Warns if CRLF probably caused the failure. After `#!/usr/bin/env sh` or `#!/bin/sh -e`, the interpreter's own message hides that cause.
pub(super) fn explain_exit(program: &OsStr, code: u8) {
    if matches!(code, 2 | NOT_FOUND) && find(program).is_some_and(|file| has_crlf(&first_line(&file))) {
        note(format!(
            "{} has failed, probably because {CRLF}",
            program.display()
        ));
    }
}

/// Uses `posix_spawnp`, because with `std::process::Command` the command would inherit the signals that this process blocks.
fn spawn_in_group(program: &OsStr, arguments: &[OsString]) -> nix::Result<Pid> {
    let c_string = |text: &OsStr| CString::new(text.as_bytes()).map_err(|_| Errno::EINVAL);
    let mut attributes = PosixSpawnAttr::init()?;
    attributes.set_pgroup(Pid::from_raw(0))?;
    attributes.set_sigmask(&SigSet::empty())?;
    // Reset SIGPIPE, which every Rust program ignores.
    attributes.set_sigdefault(&Signal::SIGPIPE.into())?;
    attributes.set_flags(
        PosixSpawnFlags::POSIX_SPAWN_SETPGROUP
            | PosixSpawnFlags::POSIX_SPAWN_SETSIGMASK
            | PosixSpawnFlags::POSIX_SPAWN_SETSIGDEF,
    )?;
    let words = [program]
        .into_iter()
        .chain(arguments.iter().map(OsString::as_os_str));
    let variables = env::vars_os().map(|(name, value)| c_string(&[name, value].join(OsStr::new("="))));
    posix_spawnp(
        &c_string(program)?,
        &PosixSpawnFileActions::init()?,
        &attributes,
        &words.map(c_string).collect::<Result<Vec<_>, _>>()?,
        &variables.collect::<Result<Vec<_>, _>>()?,
    )
}

/// The cause of an error whose own text misleads, such as "No such file or directory" for a file that exists.
fn cause(program: &OsStr, error: Errno) -> Option<String> {
    let Some(file) = find(program) else {
        return match error {
            Errno::ENOENT if Path::new(program).is_file() => {
                Some(format!("it is not in PATH. Write ./{}", program.display()))
            }
            Errno::ENOENT if program.as_bytes().contains(&b' ') => {
                Some("there is no such file. If this is a shell command, run: sh -c 'COMMAND'".to_owned())
            }
            _ => None,
        };
    };
    let line = first_line(&file);
    let interpreter = line
        .strip_prefix("#!")
        .and_then(|rest| rest.split_whitespace().next());
    Some(match (error, interpreter) {
        (Errno::EACCES, _) if file.is_dir() => "it is a directory".to_owned(),
        (Errno::EACCES, _) if !is_executable(&file) => {
            "it is not executable. Run chmod +x on it, and check that it is not on a noexec mount".to_owned()
        }
        (Errno::ENOENT, _) if has_crlf(&line) => CRLF.to_owned(),
        (Errno::ENOENT | Errno::EACCES, Some(interpreter)) => {
            format!("its interpreter {interpreter} does not start: {}", error.desc())
        }
        (Errno::ENOENT, None) if file.is_file() => {
            "its dynamic loader is missing. It may be built for another C library (glibc or musl)".to_owned()
        }
        (Errno::ENOEXEC, _) => "it is not a program for this CPU and operating system".to_owned(),
        _ => return None,
    })
}

fn find(program: &OsStr) -> Option<PathBuf> {
    if program.as_bytes().contains(&b'/') {
        return Path::new(program).exists().then(|| program.into());
    }
    env::split_paths(&env::var_os("PATH")?)
        .map(|folder| folder.join(program))
        .filter(|file| file.is_file())
        .min_by_key(|file| !is_executable(file))
}

fn is_executable(file: &Path) -> bool {
    access(file, AccessFlags::X_OK).is_ok()
}

fn has_crlf(first_line: &str) -> bool {
    first_line.starts_with("#!") && first_line.ends_with("\r\n")
}

/// As much of the first line as Linux reads. Empty if the file cannot be read.
fn first_line(file: &Path) -> String {
    let mut line = Vec::new();
    // Opening a named pipe would block.
    if file.is_file()
        && let Ok(file) = File::open(file)
    {
        let _ = BufReader::new(file.take(256)).read_until(b'\n', &mut line);
    }
    String::from_utf8_lossy(&line).into_owned()
}
