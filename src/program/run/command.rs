//! One run of the command: starts its [`supervisor`], and passes renewals, signals and requests to stop on to it.

use std::{
    error::Error,
    fs::File,
    os::{
        fd::AsRawFd,
        unix::{fs::FileExt, process::ExitStatusExt},
    },
    time::{Duration, SystemTime},
};

use nix::{
    fcntl::{FcntlArg, FdFlag, fcntl},
    sys::{
        memfd::{MFdFlags, memfd_create},
        signal::{Signal, kill},
    },
    unistd::{Pid, getsid},
};
use tokio::{net::unix::pipe, process::Command, select};
use tokio_util::task::AbortOnDropHandle;

use super::{
    exit::{LOST, OTHER_FAILURE, code_of, is_interrupted},
    processes,
    signals::{Received, Signals},
    supervisor, terminal,
};
use crate::{
    Leadership,
    election::StopReason,
    lock::{Clock, Moment, SystemClock},
    program::cli::{inherit, run::Args},
};

/// Runs the command until it and everything that it started have ended. Returns its exit code. Why it was stopped is in
/// [`Leadership::stop`].
pub(super) async fn run_command(
    args: &Args,
    grace_period: Duration,
    leadership: &Leadership,
    signals: &mut Signals,
) -> Result<u8, Box<dyn Error>> {
    let (writer, reader) = pipe::pipe()?;
    let reader = reader.into_blocking_fd()?;
    fcntl(&reader, FcntlArg::F_SETFD(FdFlag::empty()))?; // the supervisor inherits it
    let expires = File::from(memfd_create(c"expires", MFdFlags::MFD_CLOEXEC)?);
    let mut valid_until = leadership.renewed(None).await;
    writer.writable().await?;
    write_expiry(valid_until, &writer, &expires);
    let mut supervisor = Command::new("/proc/self/exe");
    inherit::export(&args.store, supervisor.as_std_mut());
    let mut supervisor = supervisor
        .arg0("leasewarden")
        .arg("supervise")
        .arg(format!("--lock={}", reader.as_raw_fd()))
        .arg(format!("--grace-period={}ms", grace_period.as_millis()))
        .args(args.signal_group.then_some("--signal-group"))
        .args((args.crash_takeover && args.min_hold.is_zero()).then_some("--crash-takeover"))
        .args(args.log.arguments())
        .arg("--")
        .args(&args.command)
        .env("LEASEWARDEN_STREAM", leadership.stream().as_str())
        .env("LEASEWARDEN_HOLDER", leadership.instance())
        .env(
            "LEASEWARDEN_TOKEN",
            leadership
                .token()
                .map(|token| token.to_string())
                .unwrap_or_default(),
        )
        .env(
            "LEASEWARDEN_EXPIRES_FILE",
            format!("/proc/{}/fd/{}", std::process::id(), expires.as_raw_fd()),
        )
        .process_group(0)
        .spawn()?;
    drop(reader);
    let pid = supervisor
        .id()
        .and_then(|id| i32::try_from(id).ok())
        .map(Pid::from_raw);
    let _reaper = pid.map(|pid| AbortOnDropHandle::new(tokio::spawn(processes::reap_adopted(pid))));
    let stop = leadership.stop();
    // The supervisor gives up on the lock at this time. Its exit code alone does not show that, because the command may use the same one.
    let is_overdue = |valid_until: Moment| SystemClock.now() + grace_period >= valid_until;
    let (mut was_overdue, mut is_terminated) = (false, false);
    let status = loop {
        select! {
            status = supervisor.wait() => break status?,
            renewed = leadership.renewed(Some(valid_until)) => {
                write_expiry(renewed, &writer, &expires);
                was_overdue |= is_overdue(valid_until);
                valid_until = renewed;
            }
            // By now, the supervisor has ended the command, unless it was stopped, or another instance already holds the lock.
            _ = leadership.lost() => {
                stop.request(StopReason::Lost);
                supervisor.kill().await?;
                processes::end_all().await;
                terminal::reclaim();
                return Ok(LOST);
            }
            () = stop.requested_for(StopReason::Moved), if !is_terminated && !stop.has(StopReason::Shutdown) => {
                is_terminated = true;
                if let Some(pid) = pid {
                    // It may just have ended.
                    let _ = kill(pid, Signal::SIGTERM);
                }
            }
            signal = signals.next() => {
                // Many programs take a second SIGTERM as an order to drop their work.
                let is_repeated = is_terminated && !stop.has(StopReason::Shutdown) && signal.is_one_of(&[Signal::SIGTERM]);
                if signal.requests_stop() {
                    stop.request(StopReason::Shutdown);
                }
                if let Some(pid) = pid.filter(|_| !is_repeated) {
                    pass_on(signal, pid);
                }
            }
        }
    };
    if status.code().is_none() {
        // Somebody killed the supervisor. Otherwise, it has left nothing behind.
        processes::end_all().await;
    }
    terminal::reclaim();
    let code = status.code().and_then(|code| u8::try_from(code).ok());
    let code = code.or(status.signal().map(code_of)).unwrap_or(OTHER_FAILURE);
    if code == LOST && (was_overdue || is_overdue(valid_until)) {
        stop.request(StopReason::Lost);
    }
    if is_interrupted(code) {
        stop.request(StopReason::Shutdown);
    }
    Ok(code)
}

fn pass_on(signal: Received, supervisor: Pid) {
    if signal.sender == Some(supervisor) {
        // The command was suspended, and the shell notices that only if we are too.
        return signal.suspend_us();
    }
    let mut targets = Vec::new();
    if signal.is_from_terminal() {
        // In a pipeline, the command is not in the foreground. Without us, Ctrl-C would reach its children too.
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
