//! Many streams: what it costs one process to lead them, and how soon all have a leader if several processes start at once.

use std::{collections::HashMap, thread::sleep, time::Duration};

use leasewarden_harness::{
    electors::{Elector, Event, What},
    now,
};
use serde::Serialize;

use super::{
    limit,
    stage::{LIMIT, SHARED, Stage, leads, seconds},
};
use crate::{
    Error,
    process::{Cpu, memory},
};

/// The TTL of the many streams, in seconds.
pub(crate) const TTL: u64 = 60;

/// One process that leads many streams.
#[derive(Debug, Clone, Serialize)]
pub(crate) struct Many {
    pub(crate) streams: usize,
    pub(crate) cores: f64,
    /// Beyond the memory of a process that leads one stream.
    pub(crate) kib_per_stream: f64,
    /// The longest time between two renewals of a stream, in seconds.
    pub(crate) longest_between_renewals: f64,
}

/// Each stream's work handles an event each second. If it `is_watched`, it has a watchdog, and shows progress with each event.
pub(crate) fn many(stage: &Stage, streams: usize, is_watched: bool) -> Result<Many, Error> {
    let (name, options) = if is_watched {
        ("watch", &["--tick-ms=1000", "--watchdog=15"][..])
    } else {
        ("plain", &["--tick-ms=1000"][..])
    };
    // A process with many streams watches all Leases of its namespace, so those of another measurement would add to its cost.
    let namespaces = [format!("{name}-one"), format!("{name}-many")];
    stage.namespaces(&namespaces)?;
    let one = stage.start_many(&namespaces[0], "one", "stream", 1, TTL, options);
    leads(&one, 1)?;
    let many = stage.start_many(&namespaces[1], "many", "stream", streams, TTL, options);
    leads(&many, streams)?;
    let led_since = now();
    // Until renewals are spread, and idle connections of the start are closed.
    sleep(Duration::from_secs(TTL + 10));
    let cpu = Cpu::start(many.pid())?;
    sleep(Duration::from_secs(TTL));
    let cores = cpu.cores()?;
    let (used, _) = memory(many.pid())?;
    let (base, _) = memory(one.pid())?;
    let events = many.events();
    if events.iter().any(|event| event.event == What::Ended) {
        return Err("a stream was lost although nothing failed".into());
    }
    #[allow(clippy::cast_precision_loss)]
    Ok(Many {
        streams,
        cores,
        kib_per_stream: (used - base) * 1024.0 / streams as f64,
        longest_between_renewals: longest_between_renewals(&events, led_since, now()),
    })
}

/// Counts from `since`, and up to `until` for the last renewal of each stream.
fn longest_between_renewals(events: &[Event], since: u64, until: u64) -> f64 {
    let mut last = HashMap::new();
    let mut longest: u64 = 0;
    for event in events {
        match event.event {
            What::Elected => drop(last.insert(&event.lease, event.at.max(since))),
            What::Renewed => {
                let before = last.insert(&event.lease, event.at.max(since));
                longest = longest.max(event.at.saturating_sub(before.unwrap_or(since)));
            }
            _ => {}
        }
    }
    let open = last.values().map(|at| until.saturating_sub(*at)).max();
    seconds(0, longest.max(open.unwrap_or_default()))
}

/// Several processes that start at once and compete for the same streams.
#[derive(Debug, Clone, Serialize)]
pub(crate) struct Start {
    pub(crate) streams: usize,
    /// From the start of the first process, until every stream has a leader.
    pub(crate) seconds: f64,
    /// How long four clients take for the writes alone.
    pub(crate) writes_alone: f64,
}

pub(crate) fn start(stage: &Stage, streams: usize) -> Result<Start, Error> {
    let writes_alone = limit::writes(stage, streams)?;
    let begun = now();
    let instances =
        (0..3).map(|n| stage.start_many(SHARED, &format!("start-{n}"), "start", streams, TTL, &[]));
    let instances = instances.collect::<Vec<_>>();
    loop {
        let events: Vec<_> = instances.iter().flat_map(Elector::events).collect();
        let mut first = HashMap::new();
        for event in events.iter().filter(|event| event.event == What::Elected) {
            let at = first.entry(&event.lease).or_insert(event.at);
            *at = event.at.min(*at);
        }
        if let (true, Some(last)) = (first.len() == streams, first.values().max()) {
            return Ok(Start {
                streams,
                seconds: seconds(begun, *last),
                writes_alone,
            });
        }
        if seconds(begun, now()) > LIMIT.as_secs_f64() {
            return Err(format!("only {} of {streams} streams got a leader", first.len()).into());
        }
        sleep(Duration::from_millis(200));
    }
}

#[cfg(test)]
#[allow(clippy::float_cmp)]
mod tests {
    use super::*;

    #[test]
    fn a_renewal_that_is_late_or_missing_is_found() {
        let event = |lease: &str, at: u64, event| Event {
            at: at * 1_000_000_000,
            event,
            lease: lease.to_owned(),
            id: String::new(),
            leader: String::new(),
        };
        let events = [
            event("a", 1, What::Elected),
            event("b", 2, What::Elected),
            event("b", 10, What::Renewed),
            event("a", 30, What::Renewed),
        ];
        let longest = |until: u64| longest_between_renewals(&events, 5_000_000_000, until * 1_000_000_000);
        assert_eq!((longest(31), longest(50)), (25.0, 40.0));
    }
}
