//! Outages: a proxy cuts the leader off from the API server, while the standby still reaches it. Each outage begins with a renewal,
//! which is the worst moment.

use std::{thread::sleep, time::Duration};

use leasewarden_faultproxy::{Fault, FaultProxy, Match};
use leasewarden_harness::{
    electors::{Span, What, overlaps},
    now,
};
use tempfile::NamedTempFile;

use super::pairs::{Pair, Trial, trials};
use crate::{
    Error,
    election::{
        handover::leads_still,
        side::Side,
        stage::{LIMIT, Stage, seconds},
    },
    stats::Summary,
};

/// The outages last 0.5 s, 1.5 s and so on. A whole number of seconds would end just as a library tries again.
const LENGTHS: u32 = 14;
/// How often each length is tried, because some libraries wait for a random time.
const TRIES: u32 = 3;

/// Twice the TTL, so that each standby takes over.
pub(super) const LONG: Duration = Duration::from_secs(30);
const LONG_TRIES: u32 = 10;

/// The longest outage, in seconds, up to which the work of every leader went on, and no standby took over.
pub(super) fn longest_survived(stage: &Stage, side: Side) -> Result<f64, Error> {
    let outages = trials(stage, side, "outage", LENGTHS * TRIES, |trial| {
        let length = f64::from(trial.nth % LENGTHS) + 0.5;
        let (mut pair, proxy) = cut_off(stage, trial)?;
        sleep(Duration::from_secs_f64(length));
        proxy.restore();
        // The lock can still expire, if the leader does not try again in time.
        sleep(trial.settle());
        if pair.leader.has_ended() || pair.standby.has_ended() {
            return Err("a replica exited during an outage".into());
        }
        let taken_over = pair
            .standby
            .events()
            .iter()
            .any(|event| event.event == What::Elected);
        Ok((length, leads_still(&pair.leader).is_ok() && !taken_over))
    })?;
    if outages.iter().all(|(_, survived)| *survived) {
        return Err("it survived all outages, so they are too short to find the longest".into());
    }
    Ok(longest_without_a_loss(&outages))
}

/// Takes each length, and whether the leader survived it. Luck with an outage does not count if a shorter one was too long.
fn longest_without_a_loss(outages: &[(f64, bool)]) -> f64 {
    let lost = outages.iter().filter(|(_, survived)| !survived);
    let too_long = lost.map(|(length, _)| *length).fold(f64::INFINITY, f64::min);
    let lengths = outages.iter().map(|(length, _)| *length);
    lengths.filter(|length| *length < too_long).fold(0.0, f64::max)
}

/// For how many seconds of a [`LONG`] outage both replicas work, on average.
pub(super) fn two_leaders(stage: &Stage, side: Side) -> Result<f64, Error> {
    let samples = trials(stage, side, "long-outage", LONG_TRIES, |trial| {
        let (pair, _proxy) = cut_off(stage, trial)?;
        sleep(LONG);
        if !pair.standby.leads(&trial.lease) {
            return Err("nobody took over from a leader that was cut off".into());
        }
        let end = Some(now());
        let spans =
            [&pair.leader, &pair.standby].map(|replica| Span::of(&replica.events(), &trial.lease, end));
        Ok(seconds(
            0,
            overlaps(&spans.concat())
                .iter()
                .map(|overlap| overlap.nanos)
                .sum(),
        ))
    })?;
    Ok(Summary::of(samples).ok_or("there were no outages")?.mean)
}

/// Starts a pair, and returns when the leader's next request has failed. The outage lasts until [`FaultProxy::restore`].
fn cut_off(stage: &Stage, trial: &Trial<'_>) -> Result<(Pair, FaultProxy), Error> {
    let (proxy, kubeconfig) = (
        FaultProxy::start(&stage.plane.kube_config())?,
        NamedTempFile::new()?,
    );
    proxy.write_kubeconfig(kubeconfig.path())?;
    let pair = trial.start(kubeconfig.path())?;
    // Right after the election, a request may be no renewal: client-go writes again at once, and Leasewarden begins to watch.
    sleep(Duration::from_secs(1));
    let next = proxy.rule(Match::any(), Fault::Cut);
    let runtime = tokio::runtime::Builder::new_current_thread().build()?;
    runtime.block_on(next.wait_fired(1, LIMIT))?;
    proxy.cut_all();
    next.remove();
    Ok((pair, proxy))
}

#[cfg(test)]
#[allow(clippy::float_cmp)]
mod tests {
    use super::*;

    #[test]
    fn one_loss_ends_the_lengths_that_count() {
        let outages = [(0.5, true), (1.5, true), (2.5, true), (2.5, false), (3.5, true)];
        assert_eq!(longest_without_a_loss(&outages), 1.5);
        assert_eq!(longest_without_a_loss(&outages[..3]), 2.5);
        assert_eq!(longest_without_a_loss(&outages[3..]), 0.0);
    }
}
