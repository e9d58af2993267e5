//! The result of a run, and whether it passed.

use std::{fmt, time::Duration};

use serde::Serialize;

use crate::{
    checker::Checker,
    driver::Happened,
    faults::Paused,
    store::{Late, Tally},
};

/// A run with less than this proves too little.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Minimum {
    pub(crate) hand_overs: u64,
    pub(crate) faults: u64,
}

/// How long streams had no leader.
#[derive(Debug, Clone, Default, Serialize)]
pub(crate) struct Takeovers {
    pub(crate) count: usize,
    pub(crate) median_ms: f64,
    pub(crate) worst_ms: f64,
}

#[derive(Debug, Serialize)]
pub(crate) struct Report {
    pub(crate) seed: u64,
    pub(crate) seconds: f64,
    pub(crate) terms: u64,
    /// How many of them followed one of another process.
    pub(crate) hand_overs: u64,
    /// After a leader handed over. This includes the pauses of streams.
    pub(crate) graceful: Takeovers,
    /// After it was killed, paused, stalled, cut off or removed from the Lease.
    pub(crate) after_a_loss: Takeovers,
    pub(crate) faults: Happened,
    pub(crate) store: Tally,
    /// Writes that did damage in the store that does not check tokens, because a process was paused for longer than a TTL.
    pub(crate) damage_after_pauses: usize,
    /// Empty if the run passed.
    pub(crate) failures: Vec<String>,
}

impl Report {
    pub(crate) fn new(
        (seed, took): (u64, Duration),
        checker: &Checker,
        problems: Vec<String>,
        faults: Happened,
        (store, damage_after_pauses): (Tally, usize),
        minimum: Minimum,
    ) -> Self {
        let mut failures = checker.violations();
        failures.extend(problems);
        let mut must = |holds: bool, otherwise: String| {
            if !holds {
                failures.push(otherwise);
            }
        };
        must(
            store.wrong == 0,
            format!(
                "{} writes lost or doubled work in the store that checks tokens",
                store.wrong
            ),
        );
        must(
            store.unreadable == 0,
            format!("{} requests that the store could not read", store.unreadable),
        );
        must(
            damage_after_pauses > 0,
            "paused processes did no damage in the store that does not check tokens, so the faults prove nothing"
                .to_owned(),
        );
        must(
            store.accepted >= minimum.hand_overs,
            format!(
                "only {} writes were accepted, fewer than there must be hand-overs",
                store.accepted
            ),
        );
        must(
            checker.finds_a_planted_overlap(),
            "the checker did not find an overlap that was added to its data".to_owned(),
        );
        let hand_overs = checker.hand_overs();
        must(
            hand_overs >= minimum.hand_overs,
            format!("only {hand_overs} hand-overs, not {}", minimum.hand_overs),
        );
        for (kind, times) in &faults {
            must(
                *times >= minimum.faults,
                format!("{kind}: only {times} times, not {}", minimum.faults),
            );
        }
        let gaps = checker.gaps();
        let those = |graceful| {
            takeovers(
                gaps.iter()
                    .filter(|gap| gap.graceful == graceful)
                    .map(|gap| gap.nanos),
            )
        };
        Self {
            seed,
            seconds: took.as_secs_f64(),
            terms: checker.terms(),
            hand_overs,
            graceful: those(true),
            after_a_loss: those(false),
            faults,
            store,
            damage_after_pauses,
            failures,
        }
    }
}

/// How many writes did damage because their process was paused after it had read, and wrote when it continued.
pub(crate) fn damage_after(pauses: &[Paused], late: &[Late]) -> usize {
    let spans = |late: &&Late| {
        pauses.iter().any(|paused| {
            paused.name == late.by && late.read_at <= paused.from && late.written_at >= paused.to
        })
    };
    late.iter().filter(spans).count()
}

#[allow(clippy::cast_precision_loss)]
fn takeovers(nanos: impl Iterator<Item = u64>) -> Takeovers {
    let mut nanos: Vec<u64> = nanos.collect();
    nanos.sort_unstable();
    let millis = |at: usize| nanos.get(at).map_or(0.0, |&nanos| nanos as f64 / 1e6);
    Takeovers {
        count: nanos.len(),
        median_ms: millis(nanos.len() / 2),
        worst_ms: millis(nanos.len().saturating_sub(1)),
    }
}

impl fmt::Display for Takeovers {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(
            f,
            "{:>7}   median {:>8.1} ms   longest {:>8.1} ms",
            self.count, self.median_ms, self.worst_ms
        )
    }
}

impl fmt::Display for Report {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        writeln!(
            f,
            "seed {}, {:.0} s, {} terms, {} hand-overs between processes",
            self.seed, self.seconds, self.terms, self.hand_overs
        )?;
        writeln!(f, "\ntime without a leader")?;
        writeln!(f, "  after a hand-over  {}", self.graceful)?;
        writeln!(f, "  after a failure    {}", self.after_a_loss)?;
        writeln!(f, "\nfaults and moves")?;
        for (kind, times) in &self.faults {
            writeln!(f, "  {times:>7}   {kind}")?;
        }
        writeln!(f, "\nwrites")?;
        writeln!(
            f,
            "  {:>7}   accepted by the store that checks tokens",
            self.store.accepted
        )?;
        writeln!(
            f,
            "  {:>7}   rejected by it because of an old token",
            self.store.refused
        )?;
        writeln!(
            f,
            "  {:>7}   of them from a thread that woke after a stall",
            self.store.refused_after_stall
        )?;
        writeln!(f, "  {:>7}   lost or doubled in it", self.store.wrong)?;
        writeln!(
            f,
            "  {:>7}   lost or doubled in the store that does not check tokens",
            self.store.wrong_unchecked
        )?;
        writeln!(
            f,
            "  {:>7}   of them because a process was paused for longer than a TTL",
            self.damage_after_pauses
        )?;
        if self.failures.is_empty() {
            write!(
                f,
                "\npassed: never two leaders, tokens always rose, no stream stayed without a leader, no work was lost or doubled"
            )
        } else {
            write!(f, "\nFAILED:\n  {}", self.failures.join("\n  "))
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::work::Line;

    #[test]
    fn damage_comes_from_a_pause_if_the_read_was_before_it_and_the_write_after_it() {
        let paused = Paused {
            name: "a".to_owned(),
            from: 10,
            to: 20,
        };
        let late = |by: &str, read_at, written_at| Late {
            by: by.to_owned(),
            read_at,
            written_at,
        };
        let all = [
            late("a", 9, 21),
            late("b", 9, 21),
            late("a", 11, 21),
            late("a", 5, 9),
        ];
        assert_eq!(damage_after(&[paused], &all), 1);
    }

    fn line(token: i64, first: u64, last: u64) -> Line {
        Line {
            stream: "orders".to_owned(),
            token,
            first,
            last,
            handed_over: true,
            stalled: None,
        }
    }

    /// Two processes that take turns.
    fn turns(turns: i64, lasting: u64) -> Checker {
        let mut checker = Checker::default();
        for token in 1..=turns {
            let first = 100 * token.unsigned_abs();
            checker.add(usize::from(token % 2 == 0), &line(token, first, first + lasting));
        }
        checker
    }

    /// The failures of a run that needs three hand-overs and two faults of each kind.
    fn failures(checker: &Checker, cuts: u64, store: Tally, damage: usize) -> Vec<String> {
        let faults = Happened::from([("cut", cuts), ("killed", 2)]);
        let minimum = Minimum {
            hand_overs: 3,
            faults: 2,
        };
        let took = (7, Duration::from_secs(1));
        Report::new(took, checker, Vec::new(), faults, (store, damage), minimum).failures
    }

    #[test]
    fn a_run_fails_if_it_had_too_little_of_something_or_its_checker_finds_nothing() {
        let good = || Tally {
            accepted: 3,
            ..Tally::default()
        };
        let none: [String; 0] = [];
        assert_eq!(failures(&turns(4, 50), 2, good(), 1), none);
        let fails_by = |found: Vec<String>, says: &str| {
            let all = !found.is_empty() && found.iter().all(|failure| failure.contains(says));
            assert!(all, "{says}: {found:?}");
        };
        fails_by(failures(&turns(3, 50), 2, good(), 1), "only 2 hand-overs, not 3");
        fails_by(failures(&turns(4, 50), 1, good(), 1), "cut: only 1 times, not 2");
        // Terms without any length cannot overlap.
        fails_by(failures(&turns(4, 0), 2, good(), 1), "did not find an overlap");
        fails_by(failures(&turns(4, 50), 2, good(), 0), "the faults prove nothing");
        fails_by(
            failures(&turns(4, 50), 2, Tally::default(), 1),
            "only 0 writes were accepted",
        );
        let wrong = Tally { wrong: 1, ..good() };
        fails_by(failures(&turns(4, 50), 2, wrong, 1), "lost or doubled work");
        // Two leaders at once are a failure too.
        fails_by(failures(&turns(4, 101), 2, good(), 1), "two at once");
    }
}
