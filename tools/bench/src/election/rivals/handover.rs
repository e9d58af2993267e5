//! Graceful hand-over: the leader gets SIGTERM. The time runs from the end of its work to the start of the next leader's work.

use super::pairs::trials;
use crate::{
    Error,
    election::{
        handover::taken,
        side::Side,
        stage::{Stage, seconds},
    },
    stats::Summary,
};

pub(super) fn handovers(stage: &Stage, side: Side, count: u32) -> Result<Summary, Error> {
    let samples = trials(stage, side, "stop", count, |trial| {
        let mut pair = trial.start_and_settle()?;
        pair.leader.terminate();
        let (ended, elected) = taken(&pair.leader, &pair.standby, &trial.lease)?;
        pair.leader.wait_ended_well();
        Ok(seconds(ended, elected))
    })?;
    Ok(Summary::of(samples).ok_or("there were no hand-overs")?)
}
