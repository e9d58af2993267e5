//! Many elections that wait at the same time, each with a leader and a standby in processes and a namespace of their own.
//!
//! A figure depends on when a fault happens between two renewals, and on when the standby asks between them. Both are spread evenly
//! over the pairs, so that no figure depends on luck.

use std::{
    f64::consts::GOLDEN_RATIO,
    path::Path,
    thread::{self, sleep},
    time::{Duration, Instant},
};

use leasewarden_harness::electors::{Elector, What};

use crate::{
    Error,
    election::{
        handover::leads_still,
        side::Side,
        stage::{LIMIT, Stage, leads},
    },
};

/// Pairs begin one after the other. With all at once, those of the quick client-go would overload the API server.
const APART: Duration = Duration::from_secs(1);

/// Calls `measure` for each item in a thread of its own.
pub(super) fn at_once<I: Send, T: Send>(
    items: impl IntoIterator<Item = I>,
    measure: impl Fn(I) -> Result<T, Error> + Sync,
) -> Vec<Result<T, Error>> {
    let measure = &measure;
    thread::scope(|scope| {
        let threads = items.into_iter().map(|item| scope.spawn(move || measure(item)));
        let threads = threads.collect::<Vec<_>>().into_iter();
        threads
            .map(|thread| thread.join().map_err(|_| "a measurement panicked")?)
            .collect()
    })
}

/// Calls `measure` for `count` trials. Fails if one of them does.
pub(super) fn trials<T: Send>(
    stage: &Stage,
    side: Side,
    what: &str,
    count: u32,
    measure: impl Fn(&Trial<'_>) -> Result<T, Error> + Sync,
) -> Result<Vec<T>, Error> {
    let leases = side.leases(what, count as usize);
    stage.namespaces(&leases)?;
    let results = at_once((0..count).zip(leases), |(nth, lease)| {
        sleep(APART * nth);
        measure(&Trial {
            stage,
            side,
            lease,
            nth,
            count,
        })
    });
    results.into_iter().collect()
}

/// One of `count` elections.
pub(super) struct Trial<'a> {
    stage: &'a Stage,
    side: Side,
    /// Also the name of the namespace.
    pub(super) lease: String,
    pub(super) nth: u32,
    count: u32,
}

pub(super) struct Pair {
    pub(super) leader: Elector,
    pub(super) standby: Elector,
    pub(super) elected: Instant,
}

impl Trial<'_> {
    /// Starts the leader with this kubeconfig, and then the standby with that of the API server.
    pub(super) fn start(&self, kubeconfig: &Path) -> Result<Pair, Error> {
        self.start_with(kubeconfig, &[])
    }

    /// The same, with more options for the leader.
    pub(super) fn start_with(&self, kubeconfig: &Path, options: &[String]) -> Result<Pair, Error> {
        self.start_both_with(kubeconfig, options, &[])
    }

    /// The same, with more options for each.
    pub(super) fn start_both_with(
        &self,
        kubeconfig: &Path,
        for_leader: &[String],
        for_standby: &[String],
    ) -> Result<Pair, Error> {
        let Self {
            stage, side, lease, ..
        } = self;
        let one = std::slice::from_ref(lease);
        let leader = side.start(kubeconfig, lease, "leader", one, for_leader)?;
        leads(&leader, 1)?;
        let elected = Instant::now();
        // Multiples of the golden ratio fill a range evenly, in an order that has nothing to do with their own.
        sleep(
            side.period()
                .mul_f64((f64::from(self.nth) * GOLDEN_RATIO).fract()),
        );
        let standby = side.start(stage.plane.kubeconfig_path(), lease, "standby", one, for_standby)?;
        let ready = standby.wait_for(|event| event.event == What::Ready, LIMIT);
        ready.ok_or("a standby did not start")?;
        Ok(Pair {
            leader,
            standby,
            elected,
        })
    }

    /// Starts the pair, and returns at this trial's own moment between two renewals.
    pub(super) fn start_and_settle(&self) -> Result<Pair, Error> {
        let pair = self.start(self.stage.plane.kubeconfig_path())?;
        let moment = self.settle() + self.side.period().mul_f64(self.quantile());
        sleep(moment.saturating_sub(pair.elected.elapsed()));
        leads_still(&pair.leader)?;
        if pair.standby.leads(&self.lease) {
            return Err("a standby took over although nothing failed".into());
        }
        Ok(pair)
    }

    /// A whole number of periods, in which the leader and the standby each ask at least once.
    pub(super) fn settle(&self) -> Duration {
        (self.side.period() * 20).min(Duration::from_secs(20))
    }

    /// The middle of this trial's share of the range from 0 to 1.
    pub(super) fn quantile(&self) -> f64 {
        (f64::from(self.nth) + 0.5) / f64::from(self.count)
    }
}
