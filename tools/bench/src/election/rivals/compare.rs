//! Chooses the rows, and which measurements run at the same time.

use super::{
    cost, crash, handover, hang, outage,
    pairs::at_once,
    table::{Better, Row, Table, Unit},
    trade_off::{self, TradeOff},
};
use crate::{
    election::{Comparison, side::Side, stage::Stage},
    progress,
};

const OTHER_TTLS: [[u64; 2]; 2] = [[10, 12], [18, 20]];

pub(crate) fn compare(stage: &Stage, options: &Comparison) -> (Table, TradeOff) {
    for side in Side::ALL {
        // A build must not slow down a measurement. If it fails, the measurements report that.
        let _ = side.program();
    }

    progress("comparing graceful hand-overs");
    let handovers = at_once(Side::ALL, |side| handover::handovers(stage, side, options.pairs));

    progress("comparing crashes and outages");
    // These take seconds, and mostly wait. So the load of the others does not show in them.
    let (crashes, outages, overlaps) = std::thread::scope(|scope| {
        let outages = scope.spawn(|| at_once(Side::ALL, |side| outage::longest_survived(stage, side)));
        let overlaps = scope.spawn(|| at_once(Side::ALL, |side| outage::two_leaders(stage, side)));
        let crashes = at_once(Side::ALL, |side| crash::takeovers(stage, side, options.pairs));
        (crashes, join(outages), join(overlaps))
    });

    progress("comparing work that hangs");
    let [hangs, blocks] = std::thread::scope(|scope| {
        let measure = |blocks| {
            scope.spawn(move || at_once(Side::ALL, |side| hang::longest_takeover(stage, side, blocks)))
        };
        [false, true].map(measure).map(join)
    });

    // One after the other, because the API server does not count requests by client.
    let cost = |side: Side| {
        progress(&format!(
            "counting the requests and the memory of {}",
            side.name()
        ));
        cost::cost(stage, side, options)
    };
    let costs = Side::ALL.map(cost);

    let mut points: Vec<_> = trade_off::points(&Side::ALL, &crashes, &outages, &costs).collect();
    // Two at a time, because the API server would be too busy otherwise.
    for ttls in OTHER_TTLS {
        progress(&format!("measuring crashes and outages at TTLs of {ttls:?} s"));
        let sides = ttls.map(Side::OursTtl);
        let (crashes, outages) = std::thread::scope(|scope| {
            let outages = scope.spawn(|| at_once(sides, |side| outage::longest_survived(stage, side)));
            let crashes = at_once(sides, |side| crash::takeovers(stage, side, options.pairs));
            (crashes, join(outages))
        });
        points.extend(trade_off::points(&sides, &crashes, &outages, &sides.map(cost)));
    }
    let trade_off = TradeOff::new(points.into_iter());

    let load = format!("{} streams × 3 replicas", options.streams);
    let cut_off = format!(
        "Two leaders at once, in an outage of {} s",
        outage::LONG.as_secs()
    );
    let after = |what| format!("Takeover after {what}, watchdog {} s", hang::WATCHDOG.as_secs());
    let (seconds, less) = (Unit::Seconds, Better::Less);
    // The README has the rows without a plot in its text. If work hangs, only we have a bar, which would look like the worst result.
    let table = Table::new(vec![
        Row::new("Graceful hand-over, median", seconds, less, &handovers, |s| {
            s.median
        }),
        Row::new("Crash without a restart, mean", seconds, less, &crashes, |s| {
            s.mean
        }),
        Row::new(&after("async work hangs"), seconds, less, &hangs, |s| *s).without_plot(),
        Row::new(&after("a thread blocks"), seconds, less, &blocks, |s| *s).without_plot(),
        Row::new("Longest outage survived", seconds, Better::More, &outages, |s| *s).without_plot(),
        Row::new(&cut_off, seconds, less, &overlaps, |s| *s),
        Row::new(&format!("Requests, {load}"), Unit::PerSecond, less, &costs, |c| {
            c.requests
        }),
        Row::new(&format!("Memory, {load}"), Unit::Mib, less, &costs, |c| c.mib).without_plot(),
    ]);
    (table, trade_off)
}

pub(super) fn join<T>(thread: std::thread::ScopedJoinHandle<'_, T>) -> T {
    thread
        .join()
        .unwrap_or_else(|panic| std::panic::resume_unwind(panic))
}
