//! What it costs when nothing happens: one replica leads all streams, and two stand by.

use std::{thread::sleep, time::Duration};

use crate::{
    Error,
    election::{
        Comparison,
        handover::leads_still,
        metrics::Counted,
        side::Side,
        stage::{Stage, leads, seconds},
    },
    process::memory,
};

/// Long enough that the requests of the start do not count.
const SETTLE: Duration = Duration::from_secs(10);

pub(super) struct Cost {
    /// Per second, without watches.
    pub(super) requests: f64,
    /// The resident memory of the three processes together.
    pub(super) mib: f64,
}

pub(super) fn cost(stage: &Stage, side: Side, options: &Comparison) -> Result<Cost, Error> {
    let leases = side.leases("cost", options.streams);
    let namespace = side.leases("cost", 1);
    stage.namespaces(&namespace)?;
    let start = |id| stage.start(side, &namespace[0], id, &leases);
    let leader = start("leader")?;
    leads(&leader, leases.len())?;
    let mut replicas = [leader, start("standby-1")?, start("standby-2")?];
    sleep(SETTLE);
    let before = Counted::now(stage)?;
    sleep(Duration::from_secs(options.seconds));
    let after = Counted::now(stage)?;
    leads_still(&replicas[0])?;
    let mut mib = 0.0;
    for replica in &mut replicas {
        if replica.has_ended() {
            return Err("a replica exited while requests were counted".into());
        }
        mib += memory(replica.pid())?.0;
    }
    let count = |counted: &Counted| counted.sum(|verb, _| verb != "WATCH");
    let requests = (count(&after) - count(&before)) / seconds(before.at, after.at);
    Ok(Cost { requests, mib })
}
