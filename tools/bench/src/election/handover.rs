//! Graceful hand-over: from the moment when the old leader's work has ended, which is when it releases the lock, to the moment when
//! the new leader's work begins.

use std::time::{Duration, Instant};

use leasewarden_harness::{
    electors::{Elector, Event, What},
    now,
};

use super::{
    limit::Limit,
    side::Side,
    stage::{LIMIT, SHARED, Stage, knows, leads, seconds},
};
use crate::{Error, stats::Summary};

/// Long enough for the standbys of one client-go process to ask at different times.
const SETTLE: Duration = Duration::from_secs(9);
/// How often a standby of client-go asks at least: `RetryPeriod` with the most jitter.
const ASKS_EVERY: Duration = Duration::from_millis(4400);

/// Longer than an HTTP client keeps an idle connection. A real standby waits for hours, and then has to be quick.
const IDLE: Duration = Duration::from_secs(100);

/// Elections of ours, each with a leader and a standby in processes and a namespace of their own.
pub(crate) struct Waiting {
    since: Instant,
    elections: Vec<(String, Elector, Elector)>,
}

impl Waiting {
    pub(crate) fn new(stage: &Stage, count: usize) -> Result<Self, Error> {
        let leases = Side::Ours.leases("handover-waiting", count);
        stage.namespaces(&leases)?;
        let mut elections = Vec::new();
        for lease in leases {
            let one = std::slice::from_ref(&lease);
            let leader = stage.start(Side::Ours, &lease, "leader", one)?;
            leads(&leader, 1)?;
            let standby = stage.start(Side::Ours, &lease, "standby", one)?;
            knows(&standby, one)?;
            elections.push((lease, leader, standby));
        }
        let since = Instant::now();
        Ok(Self { since, elections })
    }

    /// Hands over one after the other, once all standbys have been idle for long enough. Before each hand-over it measures the limit,
    /// so that both meet the same load. Returns the hand-overs and the limit.
    pub(crate) fn handovers(mut self, limit: &mut Limit) -> Result<(Summary, Summary), Error> {
        std::thread::sleep(IDLE.saturating_sub(self.since.elapsed()));
        let (mut handovers, mut limits) = (Vec::new(), Vec::new());
        for (lease, leader, standby) in &mut self.elections {
            limits.push(limit.sample()?);
            leads_still(leader)?;
            leader.terminate();
            leader.wait_ended_well();
            let (ended, elected) = taken(leader, standby, lease)?;
            handovers.push(seconds(ended, elected));
        }
        let summary = |samples| Summary::of(samples).ok_or("there were no hand-overs");
        Ok((summary(handovers)?, summary(limits)?))
    }
}

/// The times when a process that leads many streams is told to stop.
pub(crate) struct AtOnce {
    /// For each stream, the time without a leader.
    pub(crate) each: Summary,
    /// From SIGTERM until all streams have a new leader.
    pub(crate) all: Summary,
}

/// Tells the leader of `parallel` streams to stop, `rounds` times. Another process takes over all of them.
pub(crate) fn at_once(stage: &Stage, side: Side, parallel: usize, rounds: u32) -> Result<AtOnce, Error> {
    let leases = side.leases("handover", parallel);
    let mut leader = stage.start(side, SHARED, "handover-0", &leases)?;
    leads(&leader, parallel)?;
    let (mut each, mut all) = (Vec::new(), Vec::new());
    for round in 0..rounds {
        let standby = stage.start(side, SHARED, &format!("handover-{}", round + 1), &leases)?;
        knows(&standby, &leases)?;
        std::thread::sleep(match side {
            Side::Ours => Duration::from_secs(1),
            // Its standbys ask every few seconds, so the leader must end at another part of that time in each round.
            _ => SETTLE + ASKS_EVERY * round / rounds,
        });
        leads_still(&leader)?;
        let stopped = now();
        leader.terminate();
        leader.wait_ended_well();
        let mut last = stopped;
        for lease in &leases {
            let (ended, elected) = taken(&leader, &standby, lease)?;
            each.push(seconds(ended, elected));
            last = last.max(elected);
        }
        all.push(seconds(stopped, last));
        leader = standby;
    }
    let summary = |samples| Summary::of(samples).ok_or("there were no hand-overs");
    Ok(AtOnce {
        each: summary(each)?,
        all: summary(all)?,
    })
}

/// A leader that was lost before is no graceful hand-over.
pub(crate) fn leads_still(leader: &Elector) -> Result<(), Error> {
    if leader.events().iter().any(|event| event.event == What::Ended) {
        return Err("a leader was lost before it was told to stop. Is the machine too busy?".into());
    }
    Ok(())
}

/// When the old leader's work ended, and when the new leader's work began.
pub(crate) fn taken(old: &Elector, new: &Elector, lease: &str) -> Result<(u64, u64), Error> {
    let at = |elector: &Elector, what: What| {
        let such = |event: &Event| event.event == what && event.lease == lease;
        let event = elector.wait_for(such, LIMIT);
        let event = event.ok_or_else(|| format!("{what:?} did not happen to {lease} in time"))?;
        Ok::<_, Error>(event.at)
    };
    Ok((at(old, What::Ended)?, at(new, What::Elected)?))
}
