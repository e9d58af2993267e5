//! The terminal. The command has a process group of its own, so it can read from the terminal, and gets Ctrl-C, only if that group is
//! in the foreground.

use std::{
    fs::File,
    io::{self, IsTerminal},
};

use nix::{
    errno::Errno,
    sys::signal::{Signal, killpg},
    unistd::{Pid, getpgid, getpgrp, getppid, getsid, tcgetpgrp, tcsetpgrp},
};

pub(super) struct Terminal {
    tty: File,
    /// The process group of `leasewarden run`, which the shell knows.
    job: Pid,
    command: Pid,
}

impl Terminal {
    /// `None` if this process has no terminal.
    pub(super) fn open(command: Pid) -> Option<Self> {
        let job = getpgid(Some(getppid())).ok()?;
        let tty = open()?;
        Some(Self { tty, job, command })
    }

    /// Brings the command to the foreground if its job is there, except in `leasewarden run … | less`, where `less` needs the terminal.
    pub(super) fn give(&self) {
        if tcgetpgrp(&self.tty) == Ok(self.job) && io::stdout().is_terminal() {
            let _ = tcsetpgrp(&self.tty, self.command);
        }
    }

    /// The command was stopped, by Ctrl-Z for example. Stops the whole job, so that the shell notices and can continue it.
    pub(super) fn stopped(&self, signal: Signal) {
        let foreground = tcgetpgrp(&self.tty);
        // Without a shell, nobody could continue the job.
        let has_no_shell = getsid(Some(self.job)) == Ok(self.job);
        let wants_terminal = matches!(signal, Signal::SIGTTIN | Signal::SIGTTOU);
        let gets_terminal =
            wants_terminal && (has_no_shell || foreground == Ok(self.job) || foreground == Ok(self.command));
        if gets_terminal {
            let _ = tcsetpgrp(&self.tty, self.command);
        }
        if gets_terminal || has_no_shell {
            let _ = killpg(self.command, Signal::SIGCONT);
            return;
        }
        if foreground == Ok(self.command) {
            let _ = tcsetpgrp(&self.tty, self.job);
        }
        let _ = killpg(self.job, signal);
    }
}

/// Takes the terminal back from a command that has ended.
pub(super) fn reclaim() {
    if let Some(tty) = open()
        && tcgetpgrp(&tty).is_ok_and(|group| killpg(group, None) == Err(Errno::ESRCH))
    {
        let _ = tcsetpgrp(&tty, getpgrp());
    }
}

pub(super) fn exists() -> bool {
    open().is_some()
}

fn open() -> Option<File> {
    File::options().read(true).write(true).open("/dev/tty").ok()
}
