//! Transfers and pauses streams while the faults happen. A command may fail then, but it must never strand its stream.

use std::time::Duration;

use leasewarden::LeaderElector;
use leasewarden_harness::{happens_within, now};
use tokio::time::sleep;

use crate::{Error, checker::Pause, process::Output};

/// How long a stream may have no leader, if no command keeps it so. It takes a few TTLs at most, unless the machine is very busy.
const LED_WITHIN: Duration = Duration::from_secs(300);

#[derive(Debug, Clone, Copy)]
pub(crate) enum Command {
    Transfer,
    TransferTo,
    Pause,
}

impl Command {
    pub(crate) const ALL: [Self; 3] = [Self::Transfer, Self::TransferTo, Self::Pause];

    pub(crate) fn name(self) -> &'static str {
        match self {
            Self::Transfer => "stream transferred",
            Self::TransferTo => "stream transferred to a chosen standby",
            Self::Pause => "stream paused and resumed",
        }
    }
}

pub(crate) struct Commander<'a> {
    pub(crate) elector: LeaderElector,
    pub(crate) ttl: Duration,
    pub(crate) output: &'a Output,
}

impl Commander<'_> {
    /// Returns whether the command succeeded, and the leader handed over for it.
    pub(crate) async fn give(
        &self,
        command: Command,
        stream: &str,
        random: &mut fastrand::Rng,
    ) -> Result<bool, Error> {
        // Some commands give up halfway, as after Ctrl-C.
        let timeout = self
            .ttl
            .mul_f64(if random.u8(..) < 48 { random.f64() } else { 3.0 });
        self.output
            .log(format_args!("begins on {stream}: {}", command.name()));
        let begun = now();
        let succeeded = match command {
            Command::Transfer => self.elector.transfer(stream, None, timeout).await.is_ok(),
            Command::TransferTo => {
                let standbys = self.elector.standbys(stream).await.ok().flatten();
                match random.choice(standbys.unwrap_or_default()) {
                    Some(to) => self.elector.transfer(stream, Some(&to), timeout).await.is_ok(),
                    None => false,
                }
            }
            Command::Pause => {
                self.pause(stream, timeout, self.ttl.mul_f64(1.5 * random.f64()))
                    .await?
            }
        };
        let ended = now();
        wait_for_leaders(self.output, &[stream.to_owned()]).await;
        let has_handed_over = self.output.checker(|checker| {
            let terms = checker.around(stream, begun, ended);
            terms.first().is_some_and(|term| term.handed_over)
        });
        Ok(succeeded && has_handed_over)
    }

    async fn pause(&self, stream: &str, timeout: Duration, lasts: Duration) -> Result<bool, Error> {
        let paused = self.elector.pause(stream, "soak", None, timeout).await;
        self.output.log(format_args!("pauses {stream}: {paused:?}"));
        let paused = paused.is_ok();
        if paused {
            let from = now();
            sleep(lasts).await;
            self.output.add_pause(Pause {
                stream: stream.to_owned(),
                from,
                to: now(),
            });
        }
        // Also after a failure: without a reply from the API server, the stream may be paused or not.
        let mut resumed = Ok(false);
        happens_within(LED_WITHIN, async || {
            resumed = self.elector.resume(stream).await;
            self.output.log(format_args!("resumes {stream}: {resumed:?}"));
            resumed.is_ok()
        })
        .await;
        resumed.map_err(|error| format!("cannot resume {stream}: {error}"))?;
        Ok(paused)
    }
}

/// Waits until each stream has been led after this moment. If one is not, the run fails.
pub(crate) async fn wait_for_leaders(output: &Output, streams: &[String]) {
    let since = now();
    for stream in streams {
        let is_led =
            async || output.checker(|checker| checker.latest(stream).is_some_and(|term| term.last > since));
        if !happens_within(LED_WITHIN, is_led).await {
            output.add_problem(format!("{stream} had no leader for {} s", LED_WITHIN.as_secs()));
            // The others have had as long.
            return;
        }
    }
}
