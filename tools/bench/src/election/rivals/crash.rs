//! Takeover after a crash: from the SIGKILL of the leader's process to the moment when the next leader's work begins.
//!
//! A takeover takes the TTL less the age of the last renewal. So leaders must be killed at evenly spread ages, or the mean depends on
//! luck. Each of ours is killed at an age of its own: one of `count` evenly spread quantiles of the age at a random moment.
//! The others renew at fixed intervals, so their leaders are killed at evenly spread moments of one interval.

use std::{thread, time::Duration};

use leasewarden_harness::electors::{Elector, Event, What};

use super::pairs::trials;
use crate::{
    Error,
    election::{
        side::Side,
        stage::{LIMIT, Stage, seconds},
    },
    stats::Summary,
};

/// The shortest and the longest time between two of our renewals, in periods. All between are equally likely.
const SHORTEST: f64 = 0.9;
const LONGEST: f64 = 1.1;

pub(super) fn takeovers(stage: &Stage, side: Side, count: u32) -> Result<Summary, Error> {
    let samples = trials(stage, side, "crash", count, |trial| {
        let mut pair = trial.start_and_settle()?;
        if side.is_ours() {
            let age = side.period().mul_f64(age_at_a_random_moment(trial.quantile()));
            wait_for_age(&pair.leader, age)?;
        }
        let killed = pair.leader.kill();
        let elected = pair.standby.wait_for(|event| event.event == What::Elected, LIMIT);
        Ok(seconds(
            killed,
            elected.ok_or("nobody took over after a crash")?.at,
        ))
    })?;
    Ok(Summary::of(samples).ok_or("there were no takeovers")?)
}

/// Waits until the last renewal of a leader of ours has this age.
fn wait_for_age(leader: &Elector, age: Duration) -> Result<(), Error> {
    let renewals = |events: &[Event]| {
        let renewals = events.iter().filter(|e| e.event == What::Renewed);
        renewals.count()
    };
    // A leader that renews before the last renewal has this age gets another try.
    for _ in 0..50 {
        let before = renewals(&leader.events());
        leader
            .wait_until(|events| (renewals(events) > before).then_some(()), LIMIT)
            .ok_or("a leader did not renew")?;
        thread::sleep(age);
        if renewals(&leader.events()) == before + 1 {
            return Ok(());
        }
    }
    Err(format!("no renewal reached the age of {age:?}").into())
}

/// The age of the last renewal at a random moment, in periods, by its quantile. Ages up to the shortest time between two renewals are
/// equally likely. Longer ones get rarer in a straight line.
fn age_at_a_random_moment(quantile: f64) -> f64 {
    let range = LONGEST - SHORTEST;
    let area = quantile * f64::midpoint(SHORTEST, LONGEST);
    if area <= SHORTEST {
        return area;
    }
    // area − SHORTEST = x − x² / (2 · range), for x beyond SHORTEST
    let beyond = range - (range * (range - 2.0 * (area - SHORTEST)).max(0.0)).sqrt();
    SHORTEST + beyond
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn ages_have_the_mean_of_a_renewal_process() {
        let mean = f64::midpoint(SHORTEST, LONGEST);
        // E[P²] / 2·E[P], where P is the time between two renewals.
        let expected = (mean * mean + (LONGEST - SHORTEST).powi(2) / 12.0) / (2.0 * mean);
        let ages = (0..10_000).map(|n| age_at_a_random_moment((f64::from(n) + 0.5) / 10_000.0));
        assert!((ages.sum::<f64>() / 10_000.0 - expected).abs() < 2e-4);
        assert!(age_at_a_random_moment(0.9999) <= LONGEST);
    }
}
