//! `leasewarden run`: runs a command only while this process leads a stream.
//!
//! Two processes watch over the command. This one holds the lock. A second one, the [`supervisor`], starts the command and knows until
//! when the lock is valid. If either is killed or stopped, the other ends the command in time.

pub(super) mod exit;
mod metrics;
mod processes;
mod signals;
mod spawn;
mod standby;
pub(super) mod supervisor;
mod terminal;

use std::{
    error::Error,
    fs::File,
    os::{
        fd::AsRawFd,
        unix::{fs::FileExt, process::ExitStatusExt},
    },
    process::ExitCode,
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
use tokio::{
    net::unix::pipe,
    process::Command,
    select,
    time::{Instant, sleep, timeout},
};
use tokio_util::task::AbortOnDropHandle;

use self::{
    exit::{LOST, OTHER_FAILURE, UNREACHABLE, USAGE, code_of, is_interrupted},
    metrics::Metrics,
    signals::{Received, Signals},
    standby::{EXIT_TIMEOUT, LastError, Standby},
};
use crate::{
    LeaderElector, Leadership,
    lock::{Clock, Moment, SystemClock, chain},
    program::{
        cli::{inherit, print::note, run::Args, values::warn_of_typo},
        http::StandbysMetric,
        process::{block_on, start_log},
        targets,
    },
    support::{
        backoff::backoff,
        log::{emit, flush},
    },
};

/// With `--restart`, the bounds of the backoff before the next try. It starts over if the command has run for longer than `PAUSE_MAX`.
const PAUSE: Duration = Duration::from_secs(2);
const PAUSE_MAX: Duration = Duration::from_secs(60);

pub(super) fn run(args: Args) -> ExitCode {
    let code = start(args).unwrap_or_else(|error| {
        note(chain(&*error));
        OTHER_FAILURE
    });
    ExitCode::from(code)
}

fn start(args: Args) -> Result<u8, Box<dyn Error>> {
    let longest = args.ttl.as_duration() / 4;
    let grace_period = args.grace_period.unwrap_or(longest);
    if grace_period > longest {
        note(format!(
            "--grace-period {grace_period:?} is more than a quarter of --ttl {}, so a single failed renewal could stop the command. Use \
             at most {longest:?}, or a longer TTL",
            args.ttl
        ));
        return Ok(USAGE);
    }
    if args.spread && !args.restart {
        note(
            "--spread (LEASEWARDEN_SPREAD) needs --restart, because it stops the command whenever the stream moves",
        );
        return Ok(USAGE);
    }
    let signals = Signals::listen()?;
    if let Err(error) = start_log(&args.log) {
        note(error);
        return Ok(USAGE);
    }
    block_on(async {
        let code = lead(args, grace_period, signals).await;
        flush().await;
        code
    })
}

async fn lead(args: Args, grace_period: Duration, mut signals: Signals) -> Result<u8, Box<dyn Error>> {
    processes::adopt_orphans()?;
    let connected = select! {
        connected = args.store.connect() => connected,
        // A credential plugin may wait for a login.
        signal = signals.next_end() => return Ok(signal.exit_code()),
    };
    let locks = match connected {
        Ok(locks) => locks,
        Err(error) => {
            note(chain(&*error));
            return Ok(UNREACHABLE);
        }
    };
    warn_of_typo("stream name", args.stream.as_str());
    let mut elector = LeaderElector::new(locks.clone())
        .ttl(args.ttl)
        .grace_period(grace_period)
        .crash_takeover(args.crash_takeover)
        .min_hold(args.min_hold)
        .obeying_claims();
    if args.spread {
        elector.spread(true);
    }
    if args.crash_takeover && !args.min_hold.is_zero() {
        emit(|| {
            tracing::warn!(
                target: targets::RUN, "--crash-takeover has no effect, because --min-hold keeps the lock after this process has ended"
            );
        });
    }
    let (metrics, last_error) = (Metrics::default(), LastError::default());
    elector = elector.on_event({
        let (metrics, last_error) = (metrics.clone(), last_error.clone());
        move |event| {
            metrics.count(event);
            last_error.record(event);
        }
    });
    if let Some(address) = &args.metrics_bind_address {
        metrics
            .serve(address, &args.stream, StandbysMetric(elector.replica.clone()))
            .await?;
    }
    let mut wait = args.wait;
    if args.no_wait {
        elector = elector.without_waiting();
        // If the API server does not answer.
        wait = Some(args.ttl.as_duration());
    }
    let standby = Standby {
        elector,
        last_error,
        locks,
        stream: args.stream.clone(),
        wait,
        retries_refusals: args.restart,
        conflict_exit_code: args.conflict_exit_code,
    };
    let code = take_turns(&args, grace_period, &standby, &mut signals).await;
    standby.elector.leave(EXIT_TIMEOUT).await;
    code
}

/// Runs the command whenever this process leads, or only once without `--restart`.
async fn take_turns(
    args: &Args,
    grace_period: Duration,
    standby: &Standby,
    signals: &mut Signals,
) -> Result<u8, Box<dyn Error>> {
    let mut restarts = 0;
    loop {
        let leadership = match standby.lead(signals).await {
            Ok(leadership) => leadership,
            Err(code) => return Ok(code),
        };
        let begun = Instant::now();
        let (code, mut stop) = run_command(args, grace_period, &leadership, signals).await?;
        let has_moved = leadership.is_moving() && !stop;
        // Without a reply, the lock expires by itself.
        let patience = if code == LOST {
            EXIT_TIMEOUT
        } else {
            args.ttl.as_duration()
        };
        select! {
            _ = timeout(patience, leadership.release()) => {}
            () = async {
                signals.next_end().await;
                stop = true;
                sleep(EXIT_TIMEOUT).await;
            } => {}
        }
        if !args.restart || stop {
            return Ok(if has_moved { LOST } else { code });
        }
        if has_moved {
            continue;
        }
        restarts = if begun.elapsed() > PAUSE_MAX {
            1
        } else {
            restarts + 1
        };
        let (stream, pause) = (args.stream.clone(), backoff(PAUSE, PAUSE_MAX, restarts));
        emit(move || {
            tracing::warn!(target: targets::RUN, %stream, "the command has ended with exit code {code}. Trying to lead {stream} again in {pause:.1?}");
        });
        select! {
            () = sleep(pause) => {}
            signal = signals.next_end() => return Ok(signal.exit_code()),
        }
    }
}

/// Runs the command until it and everything that it started have ended. Returns its exit code, and whether somebody asked us to end.
async fn run_command(
    args: &Args,
    grace_period: Duration,
    leadership: &Leadership,
    signals: &mut Signals,
) -> Result<(u8, bool), Box<dyn Error>> {
    let (tell, told) = pipe::pipe()?;
    let told = told.into_blocking_fd()?;
    fcntl(&told, FcntlArg::F_SETFD(FdFlag::empty()))?; // the supervisor inherits it
    let expires = File::from(memfd_create(c"expires", MFdFlags::MFD_CLOEXEC)?);
    let mut valid_until = leadership.renewed(None).await;
    tell.writable().await?;
    tell_expiry(valid_until, &tell, &expires);
    let mut supervisor = Command::new("/proc/self/exe");
    inherit::export(&args.store, supervisor.as_std_mut());
    let mut supervisor = supervisor
        .arg0("leasewarden")
        .arg("supervise")
        .arg(format!("--lock={}", told.as_raw_fd()))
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
    drop(told);
    let pid = supervisor
        .id()
        .and_then(|id| i32::try_from(id).ok())
        .map(Pid::from_raw);
    let _reaper = pid.map(|pid| AbortOnDropHandle::new(tokio::spawn(processes::reap_adopted(pid))));
    let (mut stop, mut is_moving) = (false, false);
    let status = loop {
        select! {
            status = supervisor.wait() => break status?,
            renewed = leadership.renewed(Some(valid_until)) => {
                valid_until = renewed;
                tell_expiry(valid_until, &tell, &expires);
            }
            // By now, the supervisor has ended the command, unless it was stopped, or another instance already holds the lock.
            _ = leadership.lost() => {
                supervisor.kill().await?;
                processes::end_all().await;
                terminal::reclaim();
                return Ok((LOST, stop));
            }
            () = leadership.stop().cancelled(), if !is_moving && !stop => {
                is_moving = true;
                if let Some(pid) = pid {
                    // It may just have ended.
                    let _ = kill(pid, Signal::SIGTERM);
                }
            }
            signal = signals.next() => {
                // Many programs take a second SIGTERM as an order to drop their work.
                let is_repeated = is_moving && !stop && signal.is_one_of(&[Signal::SIGTERM]);
                stop |= signal.requests_stop();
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
    Ok((code, stop || is_interrupted(code)))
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
fn tell_expiry(valid_until: Moment, supervisor: &pipe::Sender, file: &File) {
    // If this does not get through, the supervisor ends the command too early, which is safe.
    let _ = supervisor.try_write(&supervisor::encode(valid_until));
    let expiry = SystemTime::now() + valid_until.since(SystemClock.now());
    if let Ok(expiry) = expiry.duration_since(SystemTime::UNIX_EPOCH) {
        let _ = file.write_all_at(format!("{}\n", expiry.as_secs()).as_bytes(), 0);
    }
}
