//! Waits for the lock and runs the command, once or again and again.

use std::{process::ExitCode, sync::Arc, time::Duration};

use tokio::{
    join, select,
    time::{Instant, sleep, timeout},
};

use super::{
    Args,
    command::run_command,
    exit::{LOST, OTHER_FAILURE, UNREACHABLE, USAGE},
    label::Label,
    metrics::Metrics,
    probe::Probe,
    processes,
    signals::Signals,
    standby::{EXIT_TIMEOUT, stand_by},
};
use crate::{
    LeaderElector, LockService,
    election::{Ending, StopReason},
    lock::chain,
    program::{
        http::StandbysMetric,
        label::Labeler,
        print::note,
        process::{block_on, start_log, warn_of_typo},
        readiness::Readiness,
        targets,
        usage::{is_usage, usage},
    },
    support::{
        backoff::backoff,
        log::{emit, flush, log},
        request_log::log_wait,
    },
};

/// With `--restart`, the bounds of the backoff before the next try. The backoff resets if the command has run longer than `PAUSE_MAX`.
const PAUSE: Duration = Duration::from_secs(2);
const PAUSE_MAX: Duration = Duration::from_secs(60);

/// How long the exit waits for a job's outcome to be recorded. The wait is limited because our parent process may be waiting for us.
const OUTCOME_TIMEOUT: Duration = Duration::from_secs(60);

pub(crate) fn run(args: &Args) -> ExitCode {
    let code = start(args).unwrap_or_else(|error| {
        note(chain(&*error));
        if is_usage(&error) { USAGE } else { OTHER_FAILURE }
    });
    ExitCode::from(code)
}

fn start(args: &Args) -> anyhow::Result<u8> {
    args.check().map_err(usage)?;
    let probe = match (&args.probe, args.watchdog) {
        (Some(url), Some(watchdog)) => Some(Probe::new(url, watchdog, args.label_leader).map_err(usage)?),
        _ => None,
    };
    let signals = Signals::listen()?;
    start_log(&args.log)?;
    block_on(async {
        let code = lead(args, probe.as_ref(), signals).await;
        flush().await;
        code
    })
}

async fn lead(args: &Args, probe: Option<&Probe>, mut signals: Signals) -> anyhow::Result<u8> {
    processes::adopt_orphans()?;
    let connected = select! {
        connected = connect(args) => connected,
        // Stay interruptible, because a credential plugin may wait for a login.
        signal = signals.next_end() => return Ok(signal.exit_code()),
    };
    let (locks, labeler) = match connected {
        Ok(connected) => connected,
        Err(error) if is_usage(&error) => return Err(error),
        Err(error) => {
            note(chain(&*error));
            return Ok(UNREACHABLE);
        }
    };
    warn_of_typo("stream name", args.stream.as_str());
    let mut elector = LeaderElector::new(Arc::clone(&locks))
        .ttl(args.ttl)
        .grace_period(args.grace_period())
        .min_hold(args.min_hold)
        .with_placement();
    if let Some(enabled) = args.crash_takeover {
        elector = elector.crash_takeover(enabled);
    }
    if let Some(watchdog) = args.watchdog {
        elector = elector.watchdog(watchdog)?;
    }
    if args.spread {
        elector.spread(true);
    }
    if args.crash_takeover == Some(true) && !args.min_hold.is_zero() {
        log!(warn, target: targets::RUN, "--crash-takeover has no effect, because --min-hold keeps the lock after this process has ended");
    }
    let metrics = Metrics::default();
    let counter = metrics.clone();
    elector = elector.on_event_immediately(move |event| counter.count_error(&event));
    let label = labeler.map_or_default(Label::start);
    if let Some(address) = &args.metrics_bind_address {
        // Check readiness only if the probes are served. Otherwise nobody would read the result, and a cron job would pay for the check.
        let readiness = Readiness::start(&*locks, Some(&args.stream), label.permissions.clone());
        let standbys = StandbysMetric(elector.shared.replica.clone());
        metrics.serve(address, &args.stream, standbys, readiness).await?;
    }
    let code = take_turns(args, probe, &elector, &metrics, &label, &mut signals).await;
    join!(elector.leave(EXIT_TIMEOUT), label.stop());
    code
}

async fn connect(args: &Args) -> anyhow::Result<(Arc<dyn LockService>, Option<Labeler>)> {
    let locks = args.store.connect().await?;
    if !args.label_leader {
        return Ok((locks, None));
    }
    Ok((locks, Some(Labeler::new(&args.store, Some(&args.stream)).await?)))
}

/// Runs the command whenever this process leads, or only once without `--restart`.
async fn take_turns(
    args: &Args,
    probe: Option<&Probe>,
    elector: &LeaderElector,
    metrics: &Metrics,
    label: &Label,
    signals: &mut Signals,
) -> anyhow::Result<u8> {
    let stream = &args.stream;
    let mut restarts = 0;
    loop {
        let leadership = match stand_by(args, elector, &label.permissions, signals).await {
            Ok(leadership) => leadership,
            Err(code) => return Ok(code),
        };
        let begun = Instant::now();
        let stop = Arc::clone(leadership.stop());
        metrics.lead(&leadership);
        label.lead(args, &leadership);
        let (code, ending) = match run_command(args, probe, &leadership, label, signals).await {
            Ok((code, ending)) => (Ok(code), ending),
            Err(error) => (Err(error), Ending::failed("could not start the command")),
        };
        label.end();
        if args.is_job()
            && (ending == Ending::lost() || stop.has(StopReason::Shutdown) || stop.has(StopReason::Moved))
        {
            // Print this even with `--log off`, so that cron sends mail.
            let text = format!("the job {stream} was interrupted, so this run may be unfinished");
            emit(move || note(text));
        }
        leadership.end(ending.clone());
        metrics.end(&ending);
        let code = code?;
        let has_moved = stop.reason() == Some(StopReason::Moved);
        if stop.has(StopReason::Shutdown) {
            elector.shared.releases.begin_shutdown();
        }
        // Limit the wait for the release. If the store does not reply, the lock expires by itself.
        let release_timeout = if code == LOST {
            EXIT_TIMEOUT
        } else {
            args.ttl.as_duration()
        };
        select! {
            () = async {
                let _ = timeout(release_timeout, leadership.release()).await;
                if !args.min_hold.is_zero() && code != LOST && !stop.has(StopReason::Shutdown) {
                    wait_for_outcome(args, elector).await;
                }
            } => {}
            () = async {
                signals.next_end().await;
                stop.request(StopReason::Shutdown);
                sleep(EXIT_TIMEOUT).await;
            } => {}
        }
        if !args.restart || stop.has(StopReason::Shutdown) {
            return Ok(if has_moved && ending != Ending::Stalled {
                LOST
            } else {
                code
            });
        }
        if has_moved {
            continue;
        }
        if begun.elapsed() > PAUSE_MAX {
            restarts = 0;
        }
        restarts += 1;
        let pause = backoff(PAUSE, PAUSE_MAX, restarts);
        let text = if ending == Ending::Stalled {
            format!("has stalled. Trying to lead {stream} again after standbys have had their turn")
        } else {
            format!("has ended with exit code {code}. Trying to lead {stream} again in {pause:.1?}")
        };
        log!(warn, target: targets::RUN, %stream, "the command {text}");
        log_wait(stream, format_args!("--restart backs off for {pause:.1?}"));
        select! {
            () = sleep(pause) => {}
            signal = signals.next_end() => return Ok(signal.exit_code()),
        }
    }
}

/// Waits while the election still tries to record how a job has ended, which it does after an outage of the store.
async fn wait_for_outcome(args: &Args, elector: &LeaderElector) {
    if timeout(OUTCOME_TIMEOUT, elector.shared.releases.in_flight.wait())
        .await
        .is_err()
    {
        flush().await;
        note(format!(
            "could not record how the job {} has ended, because the store does not respond. This run will show as failed",
            args.stream
        ));
    }
}
