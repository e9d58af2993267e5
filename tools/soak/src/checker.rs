//! Looks for two leaders at once, for tokens that do not rise, and for leaders of paused streams, in what the processes printed.
//!
//! A term is one leadership of one process: from just before it was first found valid, to just before it was last found valid. The
//! terms of a stream must not overlap.

use std::{collections::BTreeMap, fmt};

use serde::Serialize;

use crate::work::{Line, Stall};

/// One leadership of one process, as far as it is known.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub(crate) struct Term {
    pub(crate) node: usize,
    pub(crate) token: i64,
    pub(crate) first: u64,
    pub(crate) last: u64,
    pub(crate) handed_over: bool,
    pub(crate) stalled: Option<Stall>,
}

/// The terms of all streams, by token.
#[derive(Debug, Clone, Default, Serialize)]
pub(crate) struct Checker {
    streams: BTreeMap<String, BTreeMap<i64, Vec<Term>>>,
    terms: u64,
    hand_overs: u64,
    pauses: Vec<Pause>,
}

/// A stream was paused: from just after `pause` returned, to just before `resume` was called.
#[derive(Debug, Clone, Serialize)]
pub(crate) struct Pause {
    pub(crate) stream: String,
    pub(crate) from: u64,
    pub(crate) to: u64,
}

/// Two terms that must not both exist.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Clash {
    pub(crate) stream: String,
    pub(crate) what: &'static str,
    pub(crate) before: Term,
    pub(crate) next: Term,
}

impl fmt::Display for Clash {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self {
            stream,
            what,
            before,
            next,
        } = self;
        write!(f, "{stream}: {what}: {before:?} and {next:?}")
    }
}

const OVERLAP: &str = "two at once";
const NOT_RISEN: &str = "the token did not rise";

/// The time between two terms of a stream.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Gap {
    pub(crate) nanos: u64,
    /// Whether the first leader handed over.
    pub(crate) graceful: bool,
}

impl Checker {
    pub(crate) fn add(&mut self, node: usize, line: &Line) {
        let tokens = self.streams.entry(line.stream.clone()).or_default();
        let last = tokens.last_key_value().and_then(|(_, under)| under.last());
        let from_another = last.is_some_and(|last| last.node != node);
        let under = tokens.entry(line.token).or_default();
        // Two processes with one token are two terms. `clashes` finds them.
        if let Some(known) = under.iter_mut().find(|known| known.node == node) {
            known.last = known.last.max(line.last);
            known.handed_over |= line.handed_over;
            known.stalled = known.stalled.or(line.stalled);
        } else {
            under.push(Term {
                node,
                token: line.token,
                first: line.first,
                last: line.last,
                handed_over: line.handed_over,
                stalled: line.stalled,
            });
            self.terms += 1;
            self.hand_overs += u64::from(from_another);
        }
    }

    pub(crate) fn add_pause(&mut self, pause: Pause) {
        self.pauses.push(pause);
    }

    /// Describes each term during a pause of its stream.
    pub(crate) fn ignored_pauses(&self) -> Vec<String> {
        let ignored = self.pauses.iter().flat_map(|pause| {
            let terms = self.around(&pause.stream, pause.from, pause.to).into_iter();
            terms.map(move |term| format!("a paused stream was led: {pause:?} and {term:?}"))
        });
        ignored.collect()
    }

    /// Describes each clash and each ignored pause.
    pub(crate) fn violations(&self) -> Vec<String> {
        let clashes = self.clashes().into_iter().map(|clash| clash.to_string());
        clashes.chain(self.ignored_pauses()).collect()
    }

    /// The time and the stream of the first clash or ignored pause.
    pub(crate) fn first_violation(&self) -> Option<(u64, String)> {
        let clashes = self
            .clashes()
            .into_iter()
            .map(|clash| (clash.next.first, clash.stream));
        let is_ignored = |pause: &&Pause| !self.around(&pause.stream, pause.from, pause.to).is_empty();
        let ignored = self.pauses.iter().filter(is_ignored);
        clashes
            .chain(ignored.map(|pause| (pause.to, pause.stream.clone())))
            .min()
    }

    pub(crate) fn stream_named_in(&self, text: &str) -> Option<&str> {
        self.streams
            .keys()
            .map(String::as_str)
            .find(|stream| text.contains(stream))
    }

    /// How many terms of these streams are `such`.
    pub(crate) fn count(&self, streams: &[String], such: impl Fn(&Term) -> bool) -> u64 {
        let streams = streams.iter().filter_map(|stream| self.streams.get(stream));
        let terms = streams.flat_map(BTreeMap::values).flatten();
        terms.map(|term| u64::from(such(term))).sum()
    }

    /// How many terms there were.
    pub(crate) fn terms(&self) -> u64 {
        self.terms
    }

    /// How many of them followed one of another process.
    pub(crate) fn hand_overs(&self) -> u64 {
        self.hand_overs
    }

    /// The latest term of a stream.
    pub(crate) fn latest(&self, stream: &str) -> Option<&Term> {
        self.streams.get(stream)?.last_key_value()?.1.last()
    }

    /// The streams whose latest leader is this process.
    pub(crate) fn led_by(&self, node: usize) -> Vec<String> {
        let led = self.streams.keys().filter(|stream| {
            self.latest(stream)
                .is_some_and(|latest| latest.node == node && !latest.handed_over)
        });
        led.cloned().collect()
    }

    /// The stream and token of a term of this process that has stalled after `since`, and has a successor.
    pub(crate) fn replaced_after_stall(
        &self,
        node: usize,
        stall: Stall,
        since: u64,
    ) -> Option<(String, i64)> {
        self.streams.iter().find_map(|(stream, terms)| {
            let mut replaced = terms
                .values()
                .rev()
                .flatten()
                .skip(1)
                .take_while(|term| term.last > since);
            let stalled = replaced.find(|term| term.node == node && term.stalled == Some(stall))?;
            Some((stream.clone(), stalled.token))
        })
    }

    /// The terms of a stream within a time, in order.
    pub(crate) fn around(&self, stream: &str, from: u64, to: u64) -> Vec<&Term> {
        let Some(terms) = self.streams.get(stream) else {
            return Vec::new();
        };
        let mut all = Self::in_order(terms);
        all.retain(|term| term.first <= to && term.last >= from);
        all
    }

    /// The terms of a stream by time.
    fn in_order(terms: &BTreeMap<i64, Vec<Term>>) -> Vec<&Term> {
        let mut all: Vec<&Term> = terms.values().flatten().collect();
        all.sort_by_key(|term| (term.first, term.last));
        all
    }

    /// All pairs of terms that overlap, or whose tokens do not rise.
    pub(crate) fn clashes(&self) -> Vec<Clash> {
        let mut clashes = Vec::new();
        for (stream, terms) in &self.streams {
            // The term that ended last so far. It may overlap others than the next one.
            let mut latest: Option<&Term> = None;
            for next in Self::in_order(terms) {
                if let Some(before) = latest {
                    let mut clash = |what| {
                        clashes.push(Clash {
                            stream: stream.clone(),
                            what,
                            before: before.clone(),
                            next: next.clone(),
                        });
                    };
                    if next.first < before.last {
                        clash(OVERLAP);
                    }
                    if next.token <= before.token {
                        clash(NOT_RISEN);
                    }
                }
                if latest.is_none_or(|before| next.last > before.last) {
                    latest = Some(next);
                }
            }
        }
        clashes
    }

    /// From the end of each term to the beginning of the next.
    pub(crate) fn gaps(&self) -> Vec<Gap> {
        let mut gaps = Vec::new();
        for terms in self.streams.values() {
            for pair in Self::in_order(terms).windows(2) {
                if let [before, next] = pair {
                    gaps.push(Gap {
                        nanos: next.first.saturating_sub(before.last),
                        graceful: before.handed_over,
                    });
                }
            }
        }
        gaps
    }

    /// Adds another leader in the middle of the longest term, and tells whether the overlap is found. So a run whose data could not
    /// show an overlap proves nothing.
    pub(crate) fn finds_a_planted_overlap(&self) -> bool {
        let terms = self.streams.iter().flat_map(|(stream, terms)| {
            let terms = terms.values().flatten();
            terms.map(move |term| (stream, term))
        });
        let Some((stream, longest)) = terms.max_by_key(|(_, term)| term.last - term.first) else {
            return false;
        };
        let middle = longest.first + (longest.last - longest.first) / 2;
        let line = Line {
            stream: stream.clone(),
            token: longest.token,
            first: middle,
            last: middle + 1,
            stalled: None,
            handed_over: false,
        };
        let mut planted = self.clone();
        planted.add(usize::MAX, &line);
        let overlaps = |checker: &Self| checker.clashes().iter().filter(|c| c.what == OVERLAP).count();
        overlaps(&planted) > overlaps(self)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn line(token: i64, first: u64, last: u64) -> Line {
        Line {
            stream: "orders".to_owned(),
            token,
            first,
            last,
            handed_over: false,
            stalled: None,
        }
    }

    fn checker(lines: &[(usize, Line)]) -> Checker {
        let mut checker = Checker::default();
        for (node, line) in lines {
            checker.add(*node, line);
        }
        checker
    }

    #[test]
    fn terms_that_do_not_overlap_are_fine_and_grow_with_each_line() {
        let checker = checker(&[(0, line(5, 10, 20)), (0, line(5, 10, 30)), (1, line(6, 30, 40))]);
        assert_eq!((checker.clashes(), checker.hand_overs()), (Vec::new(), 1));
        assert!(checker.finds_a_planted_overlap());
    }

    #[test]
    fn a_process_that_follows_itself_is_no_hand_over() {
        let checker = checker(&[
            (0, line(5, 10, 20)),
            (0, line(6, 30, 40)),
            (1, line(7, 50, 60)),
            (0, line(8, 70, 80)),
        ]);
        assert_eq!((checker.terms(), checker.hand_overs()), (4, 2));
    }

    #[test]
    fn overlaps_are_found_also_with_one_token_and_between_terms_that_are_not_neighbours() {
        for lines in [
            [(0, line(5, 10, 31)), (1, line(6, 30, 40)), (0, line(7, 50, 60))],
            [(0, line(5, 10, 55)), (1, line(6, 56, 57)), (1, line(5, 50, 51))],
            [(0, line(5, 10, 70)), (1, line(6, 80, 90)), (1, line(7, 60, 61))],
        ] {
            let clashes = checker(&lines).clashes();
            assert!(clashes.iter().any(|clash| clash.what == OVERLAP), "{clashes:?}");
        }
    }

    #[test]
    fn a_term_during_a_pause_is_found() {
        for (from, to, found) in [(21, 29, 0), (19, 29, 1), (21, 31, 1), (12, 15, 1)] {
            let mut checker = checker(&[(0, line(5, 10, 20)), (1, line(7, 30, 40))]);
            let stream = "orders".to_owned();
            checker.add_pause(Pause { stream, from, to });
            assert_eq!(checker.ignored_pauses().len(), found, "{from} to {to}");
        }
    }

    #[test]
    fn tokens_that_do_not_rise_are_found() {
        let clashes = checker(&[(0, line(6, 10, 20)), (1, line(5, 30, 40))]).clashes();
        assert_eq!(clashes[0].what, NOT_RISEN, "{clashes:?}");
    }
}
