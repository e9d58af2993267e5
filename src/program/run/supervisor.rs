//! The second process of `leasewarden run`. It starts the command, and ends it before the lock expires.

use std::{
    collections::{BTreeSet, HashSet},
    fs::{self, File},
    io::{self, Write},
    os::unix::process::ExitStatusExt,
    process::{ExitCode, ExitStatus},
    time::Duration,
};

use anyhow::Context;
use nix::{
    sys::{
        prctl,
        signal::{Signal, kill},
    },
    unistd::{Pid, close, getsid},
};
use rustix::{
    io::Errno,
    process::{WaitOptions, wait},
};
use tokio::{
    io::AsyncReadExt,
    net::unix::pipe,
    select,
    signal::unix::{SignalKind, signal},
};

use super::{
    Supervise,
    exit::{LOST, NOT_FOUND, OTHER_FAILURE, exit_code, is_interrupted, killed_by},
    processes,
    signals::{Received, Signals},
    spawn::{explain_exit, spawn},
    terminal::Terminal,
};
use crate::{
    lock::{Clock, Moment, SystemClock},
    program::{
        print::note,
        process::{block_on, start_log},
        targets,
    },
    support::log::{emit, flush, log},
};

pub(crate) fn run(args: &Supervise) -> anyhow::Result<ExitCode> {
    // Change the process name, so that `killall leasewarden` does not kill both processes.
    prctl::set_name(c"supervisor")?;
    let signals = Signals::listen()?;
    start_log(&args.log)?;
    block_on(async {
        let code = supervise(args, signals).await;
        if let Some(folder) = &args.remove {
            let _ = fs::remove_dir_all(folder);
        }
        flush().await;
        code.map(ExitCode::from)
    })
}

/// The least time in which background work may end by itself, as the `tee` of a script's log does.
const BACKGROUND_WAIT_MIN: Duration = Duration::from_secs(1);

/// Sent through the pipe instead of an expiry, to say that the command has stalled.
pub(super) const STALL: Moment = Moment::from_origin(Duration::ZERO);

/// The message that `leasewarden run` writes into the pipe after each renewal.
pub(super) fn encode(valid_until: Moment) -> [u8; 8] {
    let nanos = u64::try_from(valid_until.since_origin().as_nanos());
    nanos.unwrap_or(u64::MAX).to_be_bytes()
}

/// Reads the next expiry from the pipe. Returns `None` if `leasewarden run` was killed.
async fn read(lock: &mut pipe::Receiver) -> Option<Moment> {
    let nanos = lock.read_u64().await.ok()?;
    Some(Moment::from_origin(Duration::from_nanos(nanos)))
}

/// Reopens an inherited descriptor, because safe Rust cannot turn a number into a `File`. The command does not inherit the new one.
fn reopen(descriptor: i32, to_write: bool) -> io::Result<File> {
    let file = File::options()
        .read(!to_write)
        .write(to_write)
        .open(format!("/proc/self/fd/{descriptor}"))?;
    close(descriptor)?;
    Ok(file)
}

async fn supervise(args: &Supervise, mut signals: Signals) -> anyhow::Result<u8> {
    let mut lock = pipe::Receiver::from_file(reopen(args.lock, false)?)?;
    let failure = args.failure.map(|failure| reopen(failure, true)).transpose()?;
    let report = |cause: &str| {
        if let Some(mut failure) = failure.as_ref() {
            let _ = failure.write_all(cause.as_bytes());
        }
    };
    processes::adopt_orphans()?;
    let mut children = signal(SignalKind::child())?;
    let mut valid_until = read(&mut lock).await.context("leasewarden run has ended")?;
    // If the lock was acquired slowly, it may soon expire. The command would then be stopped as soon as it has started, so first wait
    // for a renewal.
    while SystemClock.now() >= stop_at(valid_until, args.grace_period) {
        select! {
            renewed = read(&mut lock) => valid_until = renewed.context("leasewarden run has ended")?,
            signal = signals.next_end() => return Ok(signal.exit_code()),
            () = SystemClock.sleep_until(valid_until) => return Ok(LOST),
        }
    }

    let (program, arguments) = args.command.split_first().context("there is no command")?;
    let mut command = match spawn(program, arguments) {
        Ok(pid) => Supervised::new(pid, args),
        Err(code) => {
            report(match code {
                NOT_FOUND => "the command was not found",
                _ => "the command cannot be run",
            });
            return Ok(code);
        }
    };

    let mut is_lost = false;
    // Set once the lock is no longer renewed.
    let mut kill_at = None;
    loop {
        let is_ending = kill_at.is_some();
        select! {
            _ = children.recv() => {
                if !command.reap() {
                    break;
                }
                if !is_ending {
                    command.terminate_orphans();
                }
            }
            () = SystemClock.sleep_until(command.terminate_orphans_at()), if !is_ending => command.terminate_orphans(),
            signal = signals.next() => command.pass_on(signal),
            renewed = read(&mut lock), if !is_ending || args.crash_takeover => match renewed {
                Some(STALL) => kill_at = kill_at.or_else(|| Some(end(args.grace_period, valid_until))),
                Some(renewed) => valid_until = renewed,
                // Kill at once: with a shared process namespace, CRI-O reports the container's end while its other processes still run.
                None if args.crash_takeover => {
                    processes::end_all().await;
                    return Ok(LOST);
                }
                None => kill_at = Some(end(args.grace_period, valid_until)),
            },
            () = SystemClock.sleep_until(stop_at(valid_until, args.grace_period)), if !is_ending => {
                // A command that has finished by itself keeps its exit code.
                is_lost = command.orphans_terminated.is_none() || command.is_stop_requested;
                kill_at = Some(end(args.grace_period, valid_until));
                // Print through `emit`, because a write to a full standard error would block.
                emit(|| note("could not renew the lock in time. Stopping the command"));
            }
            () = SystemClock.sleep_until(kill_at.unwrap_or(Moment::NEVER).min(command.kill_orphans_at())) => {
                log!(warn, target: targets::RUN_SUPERVISOR, "killing the processes of the command that did not end within the grace period");
                processes::end_all().await;
                break;
            }
        }
    }
    if is_lost {
        return Ok(LOST);
    }
    if !command.left_work.is_empty() {
        report("left work in the background");
        let names = Vec::from_iter(&command.left_work);
        let text = format!(
            "the command has exited, but its background processes {names:?} still ran, so they were stopped. Wait for them in your \
             script, as with `wait $!`, or stop them in it"
        );
        emit(move || note(text));
        return Ok(OTHER_FAILURE);
    }
    if let Some(signal) = command.killed_by {
        report(&killed_by(signal));
    }
    explain_exit(program, command.exit_code);
    Ok(command.exit_code)
}

/// The command and the processes that it has started.
struct Supervised<'a> {
    args: &'a Supervise,
    pid: Pid,
    terminal: Option<Terminal>,
    ended: Option<Moment>,
    exit_code: u8,
    killed_by: Option<i32>,
    is_stop_requested: bool,
    has_got_quit: bool,
    /// When the processes that the command has left behind were first asked to end.
    orphans_terminated: Option<Moment>,
    /// The programs that this has cut off in a run that would otherwise count as finished.
    left_work: BTreeSet<String>,
    /// The processes that already got SIGTERM. Many programs abort their work at the second one.
    terminated: HashSet<Pid>,
}

/// The names of the programs that may still do a part of the command's work. A daemon, such as ssh-agent, has a session of its own. A `sleep`
/// is left over when a script kills the subshell of its heartbeat or its timeout.
fn background_work(left_behind: &[processes::Process]) -> BTreeSet<String> {
    left_behind
        .iter()
        .filter(|process| Ok(process.session) == getsid(None))
        .filter_map(|process| process.name())
        .filter(|name| name != "sleep")
        .collect()
}

impl<'a> Supervised<'a> {
    fn new(pid: Pid, args: &'a Supervise) -> Self {
        let terminal = Terminal::open(pid).inspect(Terminal::give);
        Self {
            args,
            pid,
            terminal,
            ended: None,
            exit_code: OTHER_FAILURE,
            killed_by: None,
            is_stop_requested: false,
            has_got_quit: false,
            orphans_terminated: None,
            left_work: BTreeSet::new(),
            terminated: HashSet::new(),
        }
    }

    /// Collects the children that have ended. Returns whether any process is left.
    fn reap(&mut self) -> bool {
        let was_running = self.ended.is_none();
        loop {
            // Use the `wait` of rustix, because nix cannot report that a real-time signal has ended a process.
            let (pid, status) = match wait(WaitOptions::NOHANG | WaitOptions::UNTRACED) {
                Ok(Some((pid, status))) => (Pid::from_raw(pid.as_raw_nonzero().get()), status),
                // We adopt all orphans, so no child means no descendant.
                Err(Errno::CHILD) => return false,
                Ok(None) | Err(_) => break,
            };
            if pid != self.pid || self.ended.is_some() {
                continue;
            }
            if let Some(signal) = status.stopping_signal() {
                if let (Some(terminal), Ok(signal)) = (&self.terminal, Signal::try_from(signal)) {
                    terminal.stopped(signal);
                }
            } else {
                self.killed_by = status.terminating_signal();
                self.exit_code = exit_code(ExitStatus::from_raw(status.as_raw()));
                // A terminal sends Ctrl-C to the command, and not to us. SIGQUIT is a request to stop only if it ends the command.
                self.is_stop_requested |= match self.exit_code {
                    0 => self.has_got_quit,
                    code => (self.terminal.is_some() || self.has_got_quit) && is_interrupted(code),
                };
                self.ended = Some(SystemClock.now());
            }
        }
        if was_running && self.ended.is_some() {
            let pids: Vec<_> = processes::descendants()
                .iter()
                .map(|process| process.pid.as_raw())
                .collect();
            log!(info, target: targets::RUN_SUPERVISOR, %pids = format!("{pids:?}"), "the command has ended. Waiting for the processes that it left behind");
        }
        true
    }

    /// The processes that get signals once the command has ended: our direct children, or all descendants with `--signal-group`.
    fn orphans(&self) -> Vec<Pid> {
        let all = processes::descendants().into_iter();
        let chosen = all.filter(|process| self.args.signal_group || process.parent == Pid::this());
        chosen.map(|process| process.pid).collect()
    }

    /// Once the command has ended, sends one SIGTERM to each process that has no parent left to stop it.
    fn terminate_orphans(&mut self) {
        if self.ended.is_none() {
            return;
        }
        let (now, left_behind) = (SystemClock.now(), processes::descendants());
        let has_finished = self.args.can_finish && self.exit_code == 0 && !self.is_stop_requested;
        if has_finished && self.orphans_terminated.is_none() {
            let work = background_work(&left_behind);
            if !work.is_empty() && now < self.terminate_orphans_at() {
                return;
            }
            self.left_work = work;
        }
        self.orphans_terminated.get_or_insert(now);
        for process in left_behind {
            if process.parent == Pid::this() && self.terminated.insert(process.pid) {
                let _ = kill(process.pid, Signal::SIGTERM);
            }
        }
        processes::continue_stopped();
    }

    /// Until when the background work of a successful command may go on.
    fn terminate_orphans_at(&self) -> Moment {
        match (self.ended, self.orphans_terminated) {
            (Some(ended), None) => ended + self.args.grace_period.max(BACKGROUND_WAIT_MIN),
            _ => Moment::NEVER,
        }
    }

    /// When to kill the orphans. Never after a requested stop, because they may be the real work, as in `sh -c 'worker; echo end'`.
    fn kill_orphans_at(&self) -> Moment {
        match self.orphans_terminated {
            Some(terminated) if !self.is_stop_requested => terminated + self.args.grace_period,
            _ => Moment::NEVER,
        }
    }

    fn pass_on(&mut self, signal: Received) {
        let continues = signal.is_one_of(&[Signal::SIGCONT]);
        if continues && let Some(terminal) = &self.terminal {
            terminal.give();
        }
        if self.ended.is_some() {
            for pid in self.orphans() {
                signal.send(pid, false);
                if signal.is_one_of(&[Signal::SIGTERM]) {
                    self.terminated.insert(pid);
                }
            }
        } else {
            if self.args.signal_group && signal.is_one_of(&[Signal::SIGTERM]) {
                let members = processes::descendants()
                    .into_iter()
                    .filter(|process| process.group == self.pid);
                self.terminated.extend(members.map(|process| process.pid));
            }
            signal.send(self.pid, self.args.signal_group);
        }
        // A shell's `fg` must continue all that Ctrl-Z has stopped.
        if signal.ends_us() || (continues && self.terminal.is_some()) {
            processes::continue_stopped();
        }
        self.is_stop_requested |= signal.requests_stop();
        self.has_got_quit |= signal.is_quit();
    }
}

/// When to ask the command to end if the lock is not renewed.
fn stop_at(valid_until: Moment, grace_period: Duration) -> Moment {
    Moment::from_origin(valid_until.since_origin().saturating_sub(grace_period))
}

/// Sends SIGTERM to all descendants. Returns when to kill those that remain.
fn end(grace_period: Duration, valid_until: Moment) -> Moment {
    processes::signal_all(Signal::SIGTERM);
    processes::continue_stopped();
    valid_until.min(SystemClock.now() + grace_period)
}
