//! One run of the command: starts its [`supervisor`], and passes renewals, signals and requests to stop on to it.

use std::{
    fs::File,
    io,
    os::{
        fd::AsRawFd,
        unix::{fs::FileExt, process::ExitStatusExt},
    },
    pin::pin,
    process::ExitStatus,
    time::{Duration, SystemTime},
};

use futures_util::FutureExt;
use nix::{
    fcntl::{FcntlArg, FdFlag, fcntl},
    sys::{
        memfd::{MFdFlags, memfd_create},
        signal::{Signal, kill},
    },
    unistd::{Pid, getsid},
};
use tokio::{
    net::unix::pipe,
    process::{Child, Command},
    select,
};
use tokio_util::task::AbortOnDropHandle;

use super::{
    Args,
    exit::{INTERRUPTED, LOST, STALLED, exit_code, is_interrupted, killed_by},
    label::Label,
    probe::Probe,
    processes,
    progress::{self, Progress},
    signals::{Received, Signals},
    supervisor, terminal,
};
use crate::{
    Leadership,
    election::{Ending, StopReason},
    lock::{Clock, Moment, SystemClock},
    program::{options::inherit, targets},
    support::log::log,
};

/// A server such as nginx drains after SIGQUIT and exits with 0, but a JVM only prints its threads. A command that still runs after this time
/// has survived the signal. It is twice the time that a Pod gets by default.
const DRAIN_MAX: Duration = Duration::from_secs(60);

/// Runs the command until it and everything that it started have ended. Returns the exit code, and how it has ended. Why it was
/// stopped is in [`Leadership::stop`].
pub(super) async fn run_command(
    args: &Args,
    probe: Option<&Probe>,
    leadership: &Leadership,
    label: &Label,
    signals: &mut Signals,
) -> anyhow::Result<(u8, Ending)> {
    let grace_period = args.grace_period();
    let progress = Progress::new(args.watchdog, probe)?;
    let mut watch = pin!(progress.watch(leadership, || label.set_ready()));
    // Poll once now, so that the watch records the state of the progress file before the command can touch it.
    watch.as_mut().now_or_never();
    let mut valid_until = leadership.renewed(None).await;
    let mut supervisor = Supervisor::start(args, leadership, valid_until, &progress).await?;
    let pid = supervisor.pid();
    let _reaper = pid.map(|pid| AbortOnDropHandle::new(tokio::spawn(processes::reap_adopted(pid))));
    let stop = leadership.stop();
    // Whether the supervisor has given up on the lock by now. Its exit code does not prove that, because the command may use the same code.
    let is_overdue = |valid_until: Moment| SystemClock.now() + grace_period >= valid_until;
    let (mut was_overdue, mut is_terminated) = (false, false);
    // Whether an exit code such as 130 may come from the user: by Ctrl-C, or by a SIGHUP that we have passed on.
    let mut may_be_interrupted = terminal::exists();
    // When the command last got a signal that it may take for a request to stop, or may survive.
    let mut signalled_at = None;
    // Set once the command has stalled.
    let mut kill_at = None;
    let status = loop {
        select! {
            status = supervisor.process.wait() => break Some(status?),
            () = &mut watch => {}
            renewed = leadership.renewed(Some(valid_until)) => {
                write_expiry(renewed, &supervisor.lock, &supervisor.expires);
                was_overdue |= is_overdue(valid_until);
                valid_until = renewed;
            }
            lost = leadership.lost(), if kill_at.is_none() => {
                label.end();
                // After any loss but a stall, kill at once. The supervisor has usually ended the command by now, but not if the supervisor
                // was suspended, or if another instance already holds the lock.
                if !lost.is_stall() {
                    break None;
                }
                log_stall(leadership, grace_period, progress.probe_error());
                let _ = supervisor.lock.try_write(&supervisor::encode(supervisor::STALL));
                is_terminated = true;
                kill_at = Some(valid_until.min(SystemClock.now() + grace_period));
            }
            // Enforce the deadline here too, because the supervisor may be frozen together with the command.
            () = SystemClock.sleep_until(kill_at.unwrap_or(Moment::NEVER)) => break None,
            () = stop.requested_for(StopReason::Moved), if !is_terminated => {
                is_terminated = true;
                if let Some(pid) = pid {
                    // Ignore errors: the supervisor may just have ended.
                    let _ = kill(pid, Signal::SIGTERM);
                }
            }
            signal = signals.next() => {
                // Do not pass on a SIGTERM if we have already sent one. Many programs abort their work at the second one.
                let is_repeated = is_terminated && !stop.has(StopReason::Shutdown) && signal.is_one_of(&[Signal::SIGTERM]);
                may_be_interrupted |= signal.ends_us();
                if signal.is_quit() || (args.is_job() && signal.ends_us()) {
                    signalled_at = Some(SystemClock.now());
                }
                if signal.requests_stop() {
                    is_terminated |= signal.is_one_of(&[Signal::SIGTERM]);
                    stop.request(StopReason::Shutdown);
                }
                if let Some(pid) = pid.filter(|_| !is_repeated) {
                    pass_on(signal, pid);
                }
            }
        }
    };
    if status.is_none() {
        // Kill the supervisor last. If we are killed halfway, only the supervisor can still end the command.
        processes::kill_all_except(pid);
        supervisor.process.kill().await?;
    }
    // Clean up only if the supervisor was killed. Otherwise it has left no process behind.
    if status.is_none_or(|status| status.code().is_none()) {
        processes::end_all().await;
    }
    terminal::reclaim();
    // Check for a pending signal. One that was sent to all processes at once may end the command before we have read it.
    if signals.next_end().now_or_never().is_some() {
        stop.request(StopReason::Shutdown);
    }
    if kill_at.is_some() {
        return Ok((STALLED, Ending::Stalled));
    }
    let code = status.map_or(LOST, exit_code);
    if status.is_none() || (code == LOST && (was_overdue || is_overdue(valid_until))) {
        stop.request(StopReason::Lost);
    }
    // An exit code can be the only sign of a request to stop. Some programs also answer our SIGTERM with the code for Ctrl-C, so it means
    // nothing after a move.
    let is_drained = code == 0 && signalled_at.is_some_and(|at| SystemClock.now().since(at) < DRAIN_MAX);
    if (is_drained || (may_be_interrupted && is_interrupted(code))) && !stop.has(StopReason::Moved) {
        stop.request(StopReason::Shutdown);
    }
    let ending = match stop.reason() {
        Some(StopReason::Shutdown) if args.is_job() => Ending::of_interrupted_job(stop),
        Some(StopReason::Shutdown | StopReason::Moved) => Ending::Stopped,
        Some(StopReason::Lost) => Ending::lost(),
        _ if code == 0 && !args.can_finish() => Ending::Unknown,
        _ if code == 0 => Ending::Finished,
        _ => {
            let cause = status.and_then(|status| supervisor.cause(status));
            // Everybody who may read the lock sees this message, so it never quotes the command line or the output.
            Ending::failed(&cause.unwrap_or_else(|| format!("exit code {code}")))
        }
    };
    // An interrupted job must not exit with 0, or its caller would take the run for complete.
    let is_cut_short = code == 0 && args.is_job() && stop.has(StopReason::Shutdown);
    let code = if is_cut_short { INTERRUPTED } else { code };
    Ok((code, ending))
}

/// The supervisor's process, and the files that we share with it and the command.
struct Supervisor {
    process: Child,
    lock: pipe::Sender,
    expires: File,
    failure: File,
}

impl Supervisor {
    async fn start(
        args: &Args,
        leadership: &Leadership,
        valid_until: Moment,
        progress: &Progress<'_>,
    ) -> io::Result<Self> {
        let (lock, reader) = pipe::pipe()?;
        let reader = reader.into_blocking_fd()?;
        fcntl(&reader, FcntlArg::F_SETFD(FdFlag::empty()))?; // the supervisor inherits it
        let failure = File::from(memfd_create(c"failure", MFdFlags::empty())?); // and this
        let expires = File::from(memfd_create(c"expires", MFdFlags::MFD_CLOEXEC)?);
        lock.writable().await?;
        write_expiry(valid_until, &lock, &expires);
        let mut command = Command::new("/proc/self/exe");
        inherit::export(&args.store, command.as_std_mut());
        command.arg0("leasewarden").arg("supervise");
        if let Some(folder) = &progress.folder {
            command.arg("--remove").arg(folder);
        }
        let process = command
            .arg(format!("--lock={}", reader.as_raw_fd()))
            .arg(format!("--failure={}", failure.as_raw_fd()))
            .arg(format!("--grace-period={}ms", args.grace_period().as_millis()))
            .args(args.signal_group.then_some("--signal-group"))
            .args(args.can_finish().then_some("--can-finish"))
            .args(
                (args.crash_takeover == Some(true) && args.min_hold.is_zero()).then_some("--crash-takeover"),
            )
            .args(args.log.arguments())
            .arg("--")
            .args(&args.command)
            .env("LEASEWARDEN_STREAM", leadership.stream().as_str())
            .env("LEASEWARDEN_HOLDER", leadership.instance())
            .env(
                "LEASEWARDEN_TOKEN",
                leadership.token().map_or_default(|token| token.to_string()),
            )
            .env("LEASEWARDEN_EXPIRES_FILE", progress::path_of(&expires))
            .env(progress::VARIABLE, &progress.file)
            .process_group(0)
            .spawn()?;
        let _ = fcntl(&failure, FcntlArg::F_SETFD(FdFlag::FD_CLOEXEC));
        Ok(Self {
            process,
            lock,
            expires,
            failure,
        })
    }

    fn pid(&self) -> Option<Pid> {
        i32::try_from(self.process.id()?).ok().map(Pid::from_raw)
    }

    /// The cause of a failure, if the exit code does not show it. A command may exit with 127 or 137 by itself.
    fn cause(&self, status: ExitStatus) -> Option<String> {
        let written = io::read_to_string(&self.failure).ok();
        written
            .filter(|cause| !cause.is_empty())
            .or(status.signal().map(killed_by))
    }
}

fn log_stall(leadership: &Leadership, grace_period: Duration, probe_error: Option<String>) {
    let probe = probe_error.map_or_default(|error| format!(". The last probe failed: {error}"));
    log!(error, target: targets::RUN, %stream = leadership.stream(), "the command shows no progress. It gets SIGTERM, and is killed if it still runs after {grace_period:?}{probe}");
}

fn pass_on(signal: Received, supervisor: Pid) {
    if signal.sender == Some(supervisor) {
        // The command was suspended. Suspend this process too, because the shell sees only us.
        return signal.suspend_us();
    }
    let mut targets = Vec::new();
    if signal.is_from_terminal() {
        // Signal all of the command's processes, as Ctrl-C would without us. In a pipeline, the command is not in the foreground.
        targets = processes::descendants();
        targets.retain(|process| process.pid != supervisor && Ok(process.session) == getsid(None));
    }
    if targets.is_empty() {
        signal.send(supervisor, false);
    }
    for process in targets {
        signal.send(process.pid, false);
    }
}

/// Tells the supervisor and the command until when the lock is valid.
fn write_expiry(valid_until: Moment, supervisor: &pipe::Sender, file: &File) {
    // If this does not get through, the supervisor ends the command too early, which is safe.
    let _ = supervisor.try_write(&supervisor::encode(valid_until));
    let expiry = SystemTime::now() + valid_until.since(SystemClock.now());
    if let Ok(expiry) = expiry.duration_since(SystemTime::UNIX_EPOCH) {
        let _ = file.write_all_at(format!("{}\n", expiry.as_secs()).as_bytes(), 0);
    }
}
