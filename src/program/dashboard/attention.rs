//! Puts the streams in the order in which a person should look at them. `observe` supplies their states and past terms. This file is pure.

use jiff::{SignedDuration, Timestamp};
use serde::{Deserialize, Serialize};

use crate::{
    crd::Ended,
    lock::Outcome,
    program::observe::{ObservedStream, observation::Term, state::StreamState},
};

/// A stream flaps if it had more than this many new leaders within [`RECENT`], as for the alert `LeasewardenLeaderFlapping`.
const FLAPS: usize = 5;
const RECENT: SignedDuration = SignedDuration::from_mins(10);
/// A standby takes over within this time after a release, so a longer gap means that nobody was waiting for the lock.
const REST: SignedDuration = SignedDuration::from_secs(10);
/// A stream with at least this lag gets the tag `Behind`, which sorts it before healthy streams.
const BEHIND_SECONDS: u64 = 60;

/// A category that the page counts and filters by: a stream's [`StreamState`], or an additional tag. The most urgent comes first.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub(super) enum Filter {
    Failing,
    Overdue,
    NoLeader,
    Paused,
    Skipping,
    Flapping,
    Behind,
    UnplannedMove,
    UnknownMove,
    PlannedMove,
    Leading,
    Idle,
}

impl From<StreamState> for Filter {
    fn from(state: StreamState) -> Self {
        match state {
            StreamState::Failing => Self::Failing,
            StreamState::Overdue => Self::Overdue,
            StreamState::NoLeader => Self::NoLeader,
            StreamState::Paused => Self::Paused,
            StreamState::Leading => Self::Leading,
            StreamState::Idle => Self::Idle,
        }
    }
}

/// The tags of a stream in `state`. Only a `Leading` stream gets tags for flapping and moves, because any other state says more than they do.
pub(super) fn tags(stream: &ObservedStream, state: StreamState, now: Timestamp) -> Vec<Filter> {
    let lag = stream.work.as_ref().and_then(|work| work.lag_s);
    let is_behind = lag >= Some(BEHIND_SECONDS);
    let past = (state == StreamState::Leading).then_some(stream);
    let tags = [
        stream.recent_skips(now).map(|_| Filter::Skipping),
        past.filter(|past| is_flapping(past, now))
            .map(|_| Filter::Flapping),
        is_behind.then_some(Filter::Behind),
        past.and_then(|past| last_move(past, now)),
    ];
    tags.into_iter().flatten().collect()
}

fn last_move(stream: &ObservedStream, now: Timestamp) -> Option<Filter> {
    let timeline = &stream.timeline;
    let (before, leader) = timeline.past.first().zip(timeline.leader.as_ref())?;
    if !is_new(leader, now) || was_a_run(stream, before, leader) {
        return None;
    }
    match (EndSign::of_past(before)?, timeline.previous()) {
        (EndSign::Freed | EndSign::Unknown, _) | (_, None) => Some(Filter::UnknownMove),
        (EndSign::Released, _) => Some(Filter::PlannedMove),
        _ => Some(Filter::UnplannedMove),
    }
}

fn is_new(term: &Term, now: Timestamp) -> bool {
    term.from.is_some_and(|from| now.duration_since(from) < RECENT)
}

/// Whether `term` was the run of a job, so that `next` is not a move. Stores other than Kubernetes forget the outcome with the release.
/// For those stores, a released term counts as a run if nobody was waiting for the lock, or if the same replica leads again and reports on
/// its work. Without reports, that replica could just as well be failing again and again.
fn was_a_run(stream: &ObservedStream, term: &Term, next: &Term) -> bool {
    let runs_again = stream.work.is_some() && term.replica() == next.replica();
    let rest = next.from.zip(term.to()).map(|(from, to)| from.duration_since(to));
    match EndSign::of_past(term) {
        Some(EndSign::Finished) => true,
        Some(EndSign::Released | EndSign::Freed) => {
            term.transitions.is_none() && (rest > Some(REST) || runs_again)
        }
        _ => false,
    }
}

fn is_flapping(stream: &ObservedStream, now: Timestamp) -> bool {
    let timeline = &stream.timeline;
    let pairs = timeline.terms().skip(1).zip(timeline.terms());
    let changes = pairs.filter(|(term, next)| is_new(term, now) && !was_a_run(stream, term, next));
    // Add one for the present leader.
    changes.count() + 1 > FLAPS
}

/// The end of a lock and the outcome of its work in one word, which chooses the sign on a timeline.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize)]
pub(super) enum EndSign {
    Finished,
    Released,
    Failed,
    Stalled,
    Crashed,
    Expired,
    /// Somebody else changed or deleted the lock.
    Changed,
    /// The lock was released without a failure, or deleted. Only Leases always tell which.
    Freed,
    Unknown,
}

impl EndSign {
    pub(super) fn of_past(term: &Term) -> Option<Self> {
        let end = term.end.as_ref()?;
        let of_lock = match end.how {
            Ended::Released | Ended::Reacquired => Self::Released,
            Ended::Expired => Self::Expired,
            Ended::TakenOver | Ended::Wiped | Ended::Deleted => Self::Changed,
            Ended::Unknown if end.is_freed => Self::Freed,
            Ended::Unknown => Self::Unknown,
        };
        Some(match end.outcome.and_then(Self::of_work) {
            // Prefer `Crashed` and `Expired` to `Failed`, because they say how the work has failed.
            None | Some(Self::Failed) if end.crash_reason.is_some() => Self::Crashed,
            Some(Self::Failed) if of_lock == Self::Expired => Self::Expired,
            of_work => of_work.unwrap_or(of_lock),
        })
    }

    pub(super) fn of_work(outcome: Outcome) -> Option<Self> {
        match outcome {
            Outcome::Finished => Some(Self::Finished),
            Outcome::Stopped => Some(Self::Released),
            Outcome::Failed => Some(Self::Failed),
            Outcome::Stalled => Some(Self::Stalled),
            Outcome::Unknown => None,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::program::{
        dashboard::entry::Entry,
        observe::{
            lease::tests::second,
            observation::End,
            timeline::{Timeline, tests::led_by},
        },
    };

    #[test]
    fn a_stream_flaps_from_its_sixth_leader_in_ten_minutes() {
        let mut entry = Entry::default();
        let found = [1, 2, 3, 4, 5, 6].map(|now| {
            let row = ObservedStream {
                timeline: led_by("a", now),
                ..ObservedStream::default()
            };
            entry.update(&row, second(now));
            // A renewal changes nothing.
            entry.update(&row, second(now));
            tags(&entry.stream, StreamState::Leading, second(now))
        });
        assert_eq!(found[0], []);
        assert_eq!(found[4], [Filter::UnknownMove]);
        assert_eq!(found[5], [Filter::Flapping, Filter::UnknownMove]);
        let later = |now| tags(&entry.stream, StreamState::Leading, second(now));
        assert_eq!(later(601), [Filter::UnknownMove]);
        assert_eq!(later(606), []);
    }

    /// A stream with a leader, after `count` leaderships that all ended alike.
    fn after(count: i32, how: Ended, outcome: Option<Outcome>) -> ObservedStream {
        let term = |number: i32, end| Term {
            holder: "a".to_owned(),
            transitions: Some(number),
            token: None,
            from: Some(second(number.into())),
            end,
        };
        let end = End {
            outcome,
            ..End::new(how, None)
        };
        let mut stream = ObservedStream::default();
        stream.timeline.leader = Some(term(count, None));
        stream.timeline.past = (0..count)
            .rev()
            .map(|number| term(number, Some(end.clone())))
            .collect();
        stream
    }

    #[test]
    fn the_end_of_the_leadership_before_names_a_move() {
        for (how, outcome, tag) in [
            (Ended::Released, None, Filter::PlannedMove),
            (Ended::Released, Some(Outcome::Stopped), Filter::PlannedMove),
            (Ended::Released, Some(Outcome::Failed), Filter::UnplannedMove),
            (Ended::Released, Some(Outcome::Stalled), Filter::UnplannedMove),
            (Ended::Expired, None, Filter::UnplannedMove),
            (Ended::TakenOver, None, Filter::UnplannedMove),
            (Ended::Unknown, None, Filter::UnknownMove),
        ] {
            let stream = after(1, how, outcome);
            assert_eq!(
                tags(&stream, StreamState::Leading, second(10)),
                [tag],
                "{how:?} {outcome:?}"
            );
            assert_eq!(tags(&stream, StreamState::Leading, second(700)), []);
        }
    }

    #[test]
    fn a_move_after_leaders_that_nobody_saw_is_unknown() {
        let mut stream = after(2, Ended::Expired, None);
        stream.timeline.past.remove(0);
        assert_eq!(
            tags(&stream, StreamState::Leading, second(10)),
            [Filter::UnknownMove]
        );
    }

    #[test]
    fn the_runs_of_a_job_are_neither_moves_nor_flapping() {
        let job = after(9, Ended::Released, Some(Outcome::Finished));
        assert_eq!(tags(&job, StreamState::Leading, second(10)), []);
        let worker = after(9, Ended::Released, Some(Outcome::Stopped));
        assert_eq!(
            tags(&worker, StreamState::Leading, second(10))[0],
            Filter::Flapping
        );
    }

    #[test]
    fn runs_of_a_job_are_no_moves_in_a_store_that_forgets_their_outcomes() {
        let mut job = after(9, Ended::Released, None);
        let Timeline { leader, past, .. } = &mut job.timeline;
        for term in leader.iter_mut().chain(past) {
            let from = 60 * i64::from(term.transitions.take().unwrap());
            term.from = Some(second(from));
            if let Some(end) = &mut term.end {
                end.at = Some(second(from + 5));
            }
        }
        assert_eq!(tags(&job, StreamState::Leading, second(541)), []);
    }

    #[test]
    fn without_outcomes_a_replica_that_reports_may_run_its_job_without_a_rest() {
        for (replicas, reports, outcome, flaps) in [
            (1, true, None, false),
            (2, true, None, true),
            (1, false, None, true),
            (1, true, Some(Outcome::Failed), true),
        ] {
            let mut job = after(9, Ended::Released, outcome);
            job.work = reports.then(Box::default);
            let Timeline { leader, past, .. } = &mut job.timeline;
            for term in leader.iter_mut().chain(past) {
                let number = term.transitions.take().unwrap();
                term.holder = format!("host-{}_{number}", number % replicas);
            }
            let first = tags(&job, StreamState::Leading, second(10)).first().copied();
            assert_eq!(
                first,
                flaps.then_some(Filter::Flapping),
                "{replicas} {reports} {outcome:?}"
            );
        }
    }
}
