//! `make bench ARGS=stall`: how soon 60 streams have leaders again when the API server has stalled, and then stays slow.
//!
//! The server has no limit of capacity, so a library that holds back its acquisitions gains nothing. It is quick for a moment after the
//! stall, because a library may then take the slow requests for a queue that it has caused itself.

use std::{path::PathBuf, slice, thread::sleep, time::Duration};

use clap::Args;
use leasewarden_faultproxy::{Fault, Match};
use leasewarden_harness::{electors::Elector, now};

use super::{
    leaders::{Leaders, until_all_led},
    pairs::at_once,
    throttle::Throttle,
};
use crate::{
    Error,
    election::{
        side::Side,
        stage::{Stage, seconds},
    },
    progress, setup,
    stats::Summary,
};

const STREAMS: usize = 60;
/// Nearly two TTLs, so that each leader loses its lock.
const STALL: Duration = Duration::from_secs(28);
/// How long each request takes in the end.
const SLOW: Duration = Duration::from_secs(1);
/// For how long after the stall the streams are observed.
const OBSERVED: Duration = Duration::from_secs(60);

const HEADER: &str = "\
| library | until a stream is led, mean | until all are led | led after one TTL | led after a minute |
|---|---|---|---|---|";

#[derive(Debug, Args)]
pub(crate) struct Options {
    /// The number of stalls. Each takes about 100 s
    #[arg(long, default_value_t = 3, value_parser = clap::value_parser!(u32).range(1..))]
    rounds: u32,
    /// For how many milliseconds the API server is quick after the stall
    #[arg(long, default_value_t = 1000)]
    quick_ms: u64,
}

struct Library {
    name: String,
    side: Side,
    program: PathBuf,
}

/// One library's recovery from one stall. The times are seconds from the end of the stall.
struct Recovery {
    /// A stream that gets no leader counts with [`OBSERVED`].
    mean: f64,
    /// Whether there is such a stream.
    is_mean_too_low: bool,
    /// Infinite if they never are.
    all_led: f64,
    led_after_ttl: usize,
    led_at_end: usize,
}

pub(crate) fn run(options: &Options) -> Result<(), Error> {
    setup::raise_open_file_limit()?;
    let libraries = libraries()?;
    let stage = Stage::new()?;
    let mut recoveries: Vec<Vec<Recovery>> = libraries.iter().map(|_| Vec::new()).collect();
    for round in 0..options.rounds {
        progress(&format!("stall {} of {}", round + 1, options.rounds));
        let results = at_once(libraries.iter().enumerate(), |(nth, library)| {
            measure(&stage, library, &format!("stall-{round}-{nth}"), round, options)
        });
        for ((library, result), recoveries) in libraries.iter().zip(results).zip(&mut recoveries) {
            let recovery = result.map_err(|why| format!("{}: {why}", library.name))?;
            progress(&row(&library.name, slice::from_ref(&recovery)));
            recoveries.push(recovery);
        }
    }
    println!("{STREAMS} streams on 2 replicas. Each figure is the median of the rounds.\n\n{HEADER}");
    for (library, recoveries) in libraries.iter().zip(&recoveries) {
        println!("{}", row(&library.name, recoveries));
    }
    Ok(stage.plane.stop()?)
}

/// Builds all programs first, because a build must not slow down a measurement.
fn libraries() -> Result<Vec<Library>, Error> {
    let plain = |side: Side| {
        side.program().map(|program| Library {
            name: side.name().to_owned(),
            side,
            program,
        })
    };
    let released = Library {
        name: format!("{}, previous release", Side::Ours.name()),
        side: Side::Ours,
        program: setup::build_released_elector()?,
    };
    Ok(vec![plain(Side::Ours)?, released, plain(Side::ClientGo)?])
}

fn measure(
    stage: &Stage,
    library: &Library,
    namespace: &str,
    round: u32,
    options: &Options,
) -> Result<Recovery, Error> {
    let side = library.side;
    let (proxy, kubeconfig) = Throttle::Proxy.prepare(stage, namespace)?;
    let leases = side.leases("stall", STREAMS);
    let mut replicas = ["a", "b"].map(|id| {
        let arguments = side.arguments(kubeconfig.path(), namespace, id, &leases, &[]);
        Elector::start(&library.program, &arguments, false)
    });
    until_all_led(&replicas, STREAMS)?;
    // Each round hits another moment between two renewals.
    sleep(side.period() + side.period() * round / options.rounds);

    let stall = proxy.rule(Match::any(), Fault::Hold);
    sleep(STALL);
    let ended = now();
    stall.release();
    let quick = Duration::from_millis(options.quick_ms);
    sleep(quick);
    proxy.rule(Match::any(), Fault::Delay(SLOW));
    sleep(OBSERVED.saturating_sub(quick));

    // Its streams would count as led, because it has not printed their ends.
    if replicas.iter_mut().any(Elector::has_ended) {
        return Err("a replica has exited".into());
    }
    Ok(Recovery::of(&Leaders::of(&replicas), &leases, ended, side.ttl()))
}

impl Recovery {
    fn of(leaders: &Leaders, leases: &[String], stall_end: u64, ttl: Duration) -> Self {
        let after = |time: Duration| stall_end + time.as_secs() * 1_000_000_000;
        let until_led = |leases: &[String]| {
            let led = leaders.first_led(leases, stall_end, after(OBSERVED));
            led.map_or(f64::INFINITY, |at| seconds(stall_end, at))
        };
        let each: Vec<_> = leases.chunks(1).map(until_led).collect();
        let limited = each.iter().map(|time| time.min(OBSERVED.as_secs_f64()));
        Self {
            mean: Summary::of(limited.collect()).map_or(0.0, |times| times.mean),
            is_mean_too_low: each.iter().any(|time| time.is_infinite()),
            all_led: until_led(leases),
            led_after_ttl: leaders.led_at(after(ttl)),
            led_at_end: leaders.led_at(after(OBSERVED)),
        }
    }
}

#[allow(clippy::cast_precision_loss)]
fn row(name: &str, rounds: &[Recovery]) -> String {
    let median = |figure: fn(&Recovery) -> f64| {
        Summary::of(rounds.iter().map(figure).collect()).map_or(f64::NAN, |figures| figures.median)
    };
    let is_too_low = rounds.iter().any(|round| round.is_mean_too_low);
    let bound = if is_too_low { "at least " } else { "" };
    let all_led = match median(|round| round.all_led) {
        time if time.is_finite() => format!("{time:.1} s"),
        _ => format!("not within {} s", OBSERVED.as_secs()),
    };
    format!(
        "| {name} | {bound}{:.1} s | {all_led} | {} | {} |",
        median(|round| round.mean),
        median(|round| round.led_after_ttl as f64),
        median(|round| round.led_at_end as f64),
    )
}

#[cfg(test)]
mod tests {
    use leasewarden_harness::electors::{
        Event,
        What::{self, Elected, Ended},
    };

    use super::*;

    /// Of the streams `x` and `y`, after a stall that ends at second 100.
    fn recovery(events: &[(u64, What, &str)]) -> Recovery {
        let event = |&(second, event, lease): &(u64, What, &str)| Event {
            at: second * 1_000_000_000,
            event,
            lease: lease.to_owned(),
            id: "a".to_owned(),
            leader: String::new(),
        };
        let leaders = Leaders::new(events.iter().map(event).collect());
        let leases = ["x", "y"].map(str::to_owned);
        Recovery::of(&leaders, &leases, 100_000_000_000, Side::Ours.ttl())
    }

    #[test]
    fn all_are_led_only_when_they_are_led_at_once() {
        let recovery = recovery(&[
            (70, Elected, "x"),
            (80, Ended, "x"),
            (102, Elected, "x"),
            (103, Ended, "x"),
            (104, Elected, "y"),
            (120, Elected, "x"),
        ]);
        assert_eq!(row("it", &[recovery]), "| it | 3.0 s | 20.0 s | 1 | 2 |");
    }

    #[test]
    fn a_library_that_does_not_recover_gets_cells_that_say_so() {
        let recovery = recovery(&[(102, Elected, "x"), (161, Elected, "y")]);
        let expected = "| it | at least 31.0 s | not within 60 s | 1 | 1 |";
        assert_eq!(row("it", &[recovery]), expected);
    }
}
