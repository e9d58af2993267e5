//! Counts the requests that many streams cause. There are three instances, and one of them leads all streams.
//!
//! The requests are counted twice: with the leader alone, and with the two standbys. The requests of an idle server are
//! subtracted. Watches do not count, because the server reports a watch only when it ends, after minutes.

use std::{thread::sleep, time::Duration};

use leasewarden_harness::electors::{Elector, What};
use serde::Serialize;

use super::{
    Comparison,
    metrics::Counted,
    side::Side,
    stage::{SHARED, Stage, knows, leads, seconds},
};
use crate::Error;

/// Longer than a TTL, so that the requests of the start do not count.
const SETTLE: Duration = Duration::from_secs(17);

/// The requests per second of an idle server.
#[derive(Debug)]
pub(crate) struct Idle {
    puts: f64,
    others: f64,
}

#[derive(Debug, Clone, Serialize)]
pub(crate) struct Requests {
    /// With the leader alone.
    pub(crate) per_renewal: f64,
    /// Requests that were no renewals, per second, standby and stream.
    pub(crate) per_standby_second: f64,
}

/// The requests between two moments.
struct Window {
    from: u64,
    to: u64,
    puts: f64,
    successful_puts: f64,
    others: f64,
}

impl Window {
    fn count(stage: &Stage, length: u64) -> Result<Self, Error> {
        let before = Counted::now(stage)?;
        sleep(Duration::from_secs(length));
        let after = Counted::now(stage)?;
        let sum = |such: &dyn Fn(&str, &str) -> bool| after.sum(such) - before.sum(such);
        Ok(Self {
            from: before.at,
            to: after.at,
            puts: sum(&|verb, _| verb == "PUT"),
            successful_puts: sum(&|verb, code| verb == "PUT" && code == "200"),
            others: sum(&|verb, _| verb != "PUT" && verb != "WATCH"),
        })
    }

    fn seconds(&self) -> f64 {
        seconds(self.from, self.to)
    }

    fn without(mut self, idle: &Idle) -> Self {
        let seconds = self.seconds();
        self.puts -= idle.puts * seconds;
        self.successful_puts -= idle.puts * seconds;
        self.others -= idle.others * seconds;
        self
    }
}

pub(crate) fn idle(stage: &Stage, length: u64) -> Result<Idle, Error> {
    let window = Window::count(stage, length)?;
    Ok(Idle {
        puts: window.puts / window.seconds(),
        others: window.others / window.seconds(),
    })
}

pub(crate) fn requests(
    stage: &Stage,
    side: Side,
    options: &Comparison,
    idle: &Idle,
) -> Result<Requests, Error> {
    let leases = side.leases("requests", options.streams);
    let leader = stage.start(side, SHARED, "requests-0", &leases)?;
    leads(&leader, leases.len())?;
    sleep(SETTLE);
    let alone = Window::count(stage, options.seconds)?.without(idle);
    let renewals = match side {
        Side::Ours => renewals(&leader, alone.from, alone.to),
        // client-go does not report its renewals. But it writes nothing else, so each successful write is one.
        _ => alone.successful_puts,
    };

    let mut standbys = Vec::new();
    for n in 1..3 {
        let standby = stage.start(side, SHARED, &format!("requests-{n}"), &leases)?;
        knows(&standby, &leases)?;
        standbys.push(standby);
    }
    sleep(SETTLE);
    let all = Window::count(stage, options.seconds)?.without(idle);
    if !leases.iter().all(|lease| leader.leads(lease)) {
        return Err("the leader lost a stream while requests were counted".into());
    }
    #[allow(clippy::cast_precision_loss)]
    let standbys = (standbys.len() * leases.len()) as f64;
    // Failed writes come from standbys too.
    let of_standbys = all.others + all.puts - all.successful_puts;
    Ok(Requests {
        per_renewal: (alone.puts + alone.others) / renewals,
        per_standby_second: of_standbys / standbys / all.seconds(),
    })
}

#[allow(clippy::cast_precision_loss)]
fn renewals(leader: &Elector, from: u64, to: u64) -> f64 {
    let events = leader.events();
    let renewals = events
        .iter()
        .filter(|e| e.event == What::Renewed && (from..to).contains(&e.at));
    renewals.count() as f64
}
