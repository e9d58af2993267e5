//! Takeover after a crash: from the SIGKILL of the leader's process to the moment when the next leader's work begins.
//!
//! A takeover takes the TTL less the age of the last renewal. So leaders must be killed at evenly spread ages, or the mean depends on
//! luck. Each of ours is killed at an age of its own: one of `count` evenly spread quantiles of the age at a random moment.
//! client-go does not tell when it renews, so its leaders are killed at evenly spread moments of one renewal period.

use std::{thread, time::Duration};

use leasewarden_bench::stats::Summary;
use leasewarden_electors::{Elector, What};

use crate::{
    Error,
    stage::{LIMIT, Side, Stage, knows, leads, seconds},
};

/// How often a leader of client-go renews: `RetryPeriod`.
const CLIENT_GO_RENEWS: Duration = Duration::from_secs(2);

/// The shortest and the longest time between two of our renewals, in seconds, at a TTL of 15 s. All between are equally likely.
const SHORTEST: f64 = 4.5;
const LONGEST: f64 = 5.5;

/// Elections, each with a leader and a standby in processes and a namespace of their own.
pub(crate) struct Elections {
    side: Side,
    elections: Vec<(String, Elector, Elector)>,
}

impl Elections {
    pub(crate) fn new(stage: &Stage, side: Side, count: usize) -> Result<Self, Error> {
        let leases = side.leases("crash", count);
        stage.namespaces(&leases)?;
        let mut elections = Vec::new();
        for lease in leases {
            let one = std::slice::from_ref(&lease);
            let leader = stage.start(side, &lease, "leader", one)?;
            leads(&leader, 1)?;
            let standby = stage.start(side, &lease, "standby", one)?;
            knows(&standby, one)?;
            elections.push((lease, leader, standby));
        }
        Ok(Self { side, elections })
    }

    /// Kills all leaders, each at its own moment, and waits for the next ones.
    pub(crate) fn takeovers(mut self) -> Result<Summary, Error> {
        let (side, count) = (self.side, self.elections.len());
        let samples = thread::scope(|scope| {
            let takeovers = self.elections.iter_mut().enumerate();
            let takeovers: Vec<_> = takeovers
                .map(|(nth, (lease, leader, standby))| {
                    scope.spawn(move || {
                        let killed = kill(side, leader, nth, count)?;
                        let elected = |e: &leasewarden_electors::Event| e.event == What::Elected;
                        let elected = standby.wait_for(elected, LIMIT);
                        let elected = elected.ok_or_else(|| format!("nobody took over {lease}"))?;
                        Ok::<_, Error>(seconds(killed, elected.at))
                    })
                })
                .collect();
            let samples = takeovers
                .into_iter()
                .map(|takeover| takeover.join().map_err(|_| "a takeover panicked")?);
            samples.collect::<Result<Vec<_>, Error>>()
        })?;
        Ok(Summary::of(samples).ok_or("there were no takeovers")?)
    }
}

/// Kills a leader at its own moment. Returns when that was.
fn kill(side: Side, leader: &mut Elector, nth: usize, count: usize) -> Result<u64, Error> {
    if side == Side::ClientGo {
        // Not in the order of their start, which is also the order of their renewals.
        #[allow(clippy::cast_possible_truncation)]
        let moment = CLIENT_GO_RENEWS * ((nth * 7) % count) as u32 / count as u32;
        thread::sleep(moment);
        return Ok(leader.kill()?);
    }
    #[allow(clippy::cast_precision_loss)]
    let age = age_at_a_random_moment((nth as f64 + 0.5) / count as f64);
    let renewals = |events: &[leasewarden_electors::Event]| {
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
            return Ok(leader.kill()?);
        }
    }
    Err(format!("no renewal reached the age of {age:?}").into())
}

/// The age of the last renewal at a random moment, by its quantile. Ages up to the shortest time between two renewals are equally
/// likely. Longer ones get rarer in a straight line.
fn age_at_a_random_moment(quantile: f64) -> Duration {
    let range = LONGEST - SHORTEST;
    let area = quantile * f64::midpoint(SHORTEST, LONGEST);
    if area <= SHORTEST {
        return Duration::from_secs_f64(area);
    }
    // area − SHORTEST = x − x² / (2 · range), for x beyond SHORTEST
    let beyond = range - (range * (range - 2.0 * (area - SHORTEST)).max(0.0)).sqrt();
    Duration::from_secs_f64(SHORTEST + beyond)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn ages_have_the_mean_of_a_renewal_process() {
        let mean = f64::midpoint(SHORTEST, LONGEST);
        // E[P²] / 2·E[P], where P is the time between two renewals.
        let expected = (mean * mean + (LONGEST - SHORTEST).powi(2) / 12.0) / (2.0 * mean);
        let ages = (0..10_000).map(|n| age_at_a_random_moment((f64::from(n) + 0.5) / 10_000.0).as_secs_f64());
        assert!((ages.sum::<f64>() / 10_000.0 - expected).abs() < 1e-3);
        assert!(age_at_a_random_moment(0.9999).as_secs_f64() <= LONGEST);
    }
}
