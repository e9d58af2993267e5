//! The exit codes of `leasewarden run`, as in sysexits.h where it has a similar one.

use std::{os::unix::process::ExitStatusExt, process::ExitStatus};

use nix::{
    libc::{SIGHUP, SIGINT, SIGQUIT},
    sys::signal::Signal,
};

pub(crate) const USAGE: u8 = 64;
pub(super) const UNREACHABLE: u8 = 69;
pub(crate) const OTHER_FAILURE: u8 = 71;
pub(super) const LOST: u8 = 76;
/// As in timeout(1).
pub(super) const STALLED: u8 = 124;
pub(super) const CANNOT_RUN: u8 = 126;
pub(super) const NOT_FOUND: u8 = 127;
/// As after SIGTERM.
pub(super) const INTERRUPTED: u8 = 143;

/// The code that a shell reports for a process that this signal has ended.
pub(super) fn code_of(signal: i32) -> u8 {
    u8::try_from(128 + signal).unwrap_or(u8::MAX)
}

pub(super) fn exit_code(status: ExitStatus) -> u8 {
    let code = status.code().and_then(|code| u8::try_from(code).ok());
    code.or(status.signal().map(code_of)).unwrap_or(OTHER_FAILURE)
}

pub(super) fn killed_by(signal: i32) -> String {
    match Signal::try_from(signal) {
        Ok(signal) => format!("killed by {signal}"),
        Err(_) => format!("killed by signal {signal}"),
    }
}

/// Whether `code` means SIGHUP, SIGINT or SIGQUIT. On a terminal, Ctrl-C reaches only the command, so we learn of it only by this code.
pub(super) fn is_interrupted(code: u8) -> bool {
    [SIGHUP, SIGINT, SIGQUIT].map(code_of).contains(&code)
}
