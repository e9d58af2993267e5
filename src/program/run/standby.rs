//! Waits for the lock, and decides what the exit code is if the command does not get to run.

use std::{sync::Arc, time::Duration};

use tokio::{
    select,
    time::{Instant, sleep, timeout},
};
use tokio_util::sync::CancellationToken;

use super::{
    Args,
    exit::UNREACHABLE,
    signals::{Received, Signals},
};
use crate::{
    LeaderElector, Leadership, LockError,
    election::{Call, Ending, Permissions},
    program::{print::note, targets, text::printable},
    support::{
        backoff::backoff,
        log::{flush, log},
    },
};

/// On the way out, wait no longer than this for a reply of the store.
pub(super) const EXIT_TIMEOUT: Duration = Duration::from_secs(2);

/// The least time that the store gets to answer, however short `--wait` is.
const STORE_TIMEOUT: Duration = Duration::from_secs(5);

/// Waits until this process leads. If it gives up, it says why, and returns the exit code.
pub(super) async fn stand_by(
    args: &Args,
    elector: &LeaderElector,
    may_label: &Permissions,
    signals: &mut Signals,
) -> Result<Leadership, u8> {
    let stop = CancellationToken::new();
    let mut signal = None;
    let answer = select! {
        answer = compete(args, elector, may_label, &stop) => answer,
        error = args.store.outdated(&*elector.settings.locks, &args.stream) => Some(Err(error)),
        () = async {
            signal = Some(signals.next_end().await);
            stop.cancel();
            sleep(EXIT_TIMEOUT).await;
        } => None,
    };
    let error = match (answer, signal) {
        (Some(Ok(leadership)), None) => return Ok(leadership),
        (Some(Err(error)), None) => error,
        (answer, signal) => {
            if let Some(Ok(leadership)) = answer {
                leadership.end(Ending::NotBegun);
                let _ = timeout(EXIT_TIMEOUT, leadership.release()).await;
            }
            return Err(signal.map_or(UNREACHABLE, Received::exit_code));
        }
    };
    let stream = &args.stream;
    let limit = match args.wait {
        Some(wait) if !wait.is_zero() && !matches!(error, LockError::ActionRequired(_)) => {
            format!(". --wait {wait:?} has run out. Try again later, or wait longer")
        }
        _ => String::new(),
    };
    if let LockError::Held { holder, .. } = error {
        // This is no failure, so it goes to the log, which can be switched off. cron sends mail for any output.
        log!(info, target: targets::RUN_STANDBY, %stream, "did not run the command: {stream} is held by {}{limit}", printable(&holder));
        return Err(args.conflict_exit_code);
    }
    flush().await;
    note(format!("cannot lead {stream}: {error}{limit}"));
    Err(UNREACHABLE)
}

/// With `--restart`, this keeps trying while the store refuses access. Returns `None` after `stop`.
async fn compete(
    args: &Args,
    elector: &LeaderElector,
    may_label: &Permissions,
    stop: &CancellationToken,
) -> Option<Result<Leadership, LockError>> {
    let (wait, store_timeout) = if args.no_wait {
        (Duration::ZERO, STORE_TIMEOUT.max(args.ttl.as_duration()))
    } else {
        (args.wait.unwrap_or(Duration::MAX), STORE_TIMEOUT)
    };
    let (began, mut failures) = (Instant::now(), 0);
    if !args.is_job()
        && let Err(denial) = stop.run_until_cancelled(may_label.wait(args.wait)).await?
    {
        return Some(Err(denial));
    }
    // Keep the last error across calls. If the only request of the last call times out, the error must still name the earlier refusal.
    let last_error = Arc::default();
    loop {
        let mut call = Call::limited(wait.saturating_sub(began.elapsed()), store_timeout);
        call.last_error = Some(Arc::clone(&last_error));
        let error = match elector.lead_unless(&args.stream, call, stop.cancelled()).await? {
            Err(error) if args.restart && !error.is_definite() && began.elapsed() < wait => error,
            answer => return Some(answer),
        };
        log!(error, target: targets::RUN_STANDBY, %stream = args.stream, %error, "still cannot lead {stream}, trying again");
        failures += 1;
        let pause = backoff(Duration::from_millis(500), Duration::from_secs(5), failures);
        stop.run_until_cancelled(sleep(pause.min(wait.saturating_sub(began.elapsed()))))
            .await?;
    }
}
