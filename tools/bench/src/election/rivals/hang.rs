//! Takeover after a hang: from the last progress of the leader's work, whose process lives on, to the start of the next leader's work.
//!
//! The other libraries have no way to learn of progress, so their work never shows any.

use std::time::Duration;

use leasewarden_harness::electors::What;

use super::pairs::trials;
use crate::{
    Error,
    election::{
        side::Side,
        stage::{Stage, seconds},
    },
};

pub(super) const WATCHDOG: Duration = Duration::from_secs(15);
/// A library that has no new leader after four TTLs counts as never taking over.
const PATIENCE: Duration = Duration::from_secs(60);
const TRIALS: u32 = 5;

/// The longest takeover in seconds, or infinity. `blocks` says whether the work blocks its thread, or is a future that never wakes.
pub(super) fn longest_takeover(stage: &Stage, side: Side, blocks: bool) -> Result<f64, Error> {
    let what = if blocks { "block" } else { "hang" };
    let samples = trials(stage, side, what, TRIALS, |trial| {
        let hangs_after = trial.settle() + side.period().mul_f64(trial.quantile());
        let mut options = Vec::new();
        if side == Side::Ours {
            options.push(format!("--watchdog={}", WATCHDOG.as_secs()));
            options.push("--tick-ms=100".to_owned());
            options.push(format!("--hang-after-ms={}", hangs_after.as_millis()));
            options.extend(blocks.then(|| "--block".to_owned()));
        }
        let mut pair = trial.start_with(stage.plane.kubeconfig_path(), &options)?;
        let elected = pair
            .standby
            .wait_for(|event| event.event == What::Elected, hangs_after + PATIENCE);
        if pair.leader.has_ended() || pair.standby.has_ended() {
            return Err("a process has ended".into());
        }
        let Some(elected) = elected else {
            return Ok(f64::INFINITY);
        };
        let hung = pair
            .leader
            .wait_for(|event| event.event == What::Effect, Duration::ZERO);
        Ok(seconds(
            hung.ok_or("a standby took over before the hang")?.at,
            elected.at,
        ))
    })?;
    Ok(samples.into_iter().fold(0.0, f64::max))
}
