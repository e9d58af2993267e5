//! Tables of Leases, and the state that each one has.

use std::sync::Arc;

use serde_json::{Value, json};

use super::*;
use crate::{
    crd::Ended,
    program::observe::{
        foreign::Foreign,
        lease::{
            ObservedLease,
            tests::{foreign, lease, reporting, second, wiped},
        },
        observation::Holding,
    },
};

const PAUSE: &str = "paused: migration (kim)";

fn stream(lease: ObservedLease, now: i64) -> ObservedStream {
    ObservedStream::of_lease("orders", "shop", "orders", Some(Arc::new(lease)), second(now))
}

/// The states while the lock is fresh, after two thirds of its TTL, and after all of it.
fn states(lease: &ObservedLease, is_declared: bool) -> [StreamState; 3] {
    [109, 110, 115].map(|now| {
        let stream = ObservedStream {
            is_declared,
            ..stream(lease.clone(), now)
        };
        stream.state(second(now)).0
    })
}

#[test]
fn the_state_follows_from_the_lease_and_the_time() {
    use StreamState::{Failing, Idle, Leading, NoLeader, Overdue, Paused};
    let held = |work: Value| reporting(lease("a", 1, 100), work);
    let released = |work: Value| reporting(lease("", 1, 100), work);
    let paused = |work: Value| reporting(lease(PAUSE, 1, 100), work);
    let failed = json!({"outcome": "failed", "failures": 1});
    let mut resumed = paused(json!({"outcome": "stopped", "failures": 1}));
    resumed.lock.holding = Holding::Free;
    let table = [
        (held(json!({})), [Leading, Overdue, NoLeader]),
        (lease("a", 1, 100), [Leading, Overdue, NoLeader]),
        (foreign("a", 1, 100), [Leading, Overdue, NoLeader]),
        (held(json!({"never_renews": true})), [Leading, Leading, NoLeader]),
        (held(json!({"failures": 1})), [Leading, Overdue, Failing]),
        (
            held(json!({"failures": 1, "problem": "slow"})),
            [Failing, Overdue, Failing],
        ),
        (held(json!({"failures": 2})), [Failing, Overdue, Failing]),
        (held(json!({"problem": "slow"})), [Failing, Overdue, NoLeader]),
        (held(json!({"outcome": "finished"})), [Idle; 3]),
        (held(json!({"outcome": "stalled", "failures": 1})), [Failing; 3]),
        (held(failed.clone()), [Failing; 3]),
        (released(failed), [Failing; 3]),
        (released(json!({"outcome": "finished"})), [Idle; 3]),
        (
            released(json!({"outcome": "stopped", "failures": 1, "finished": 1})),
            [Failing; 3],
        ),
        (held(json!({"outcome": "stopped", "failures": 1})), [Failing; 3]),
        (resumed, [Failing; 3]),
        (paused(json!({"outcome": "finished"})), [Paused, Paused, Idle]),
        (
            paused(json!({"outcome": "stopped", "failures": 1})),
            [Paused, Paused, Failing],
        ),
        (wiped(1, 100), [NoLeader; 3]),
    ];
    for (lease, expected) in table {
        assert_eq!(
            [states(&lease, false), states(&lease, true)],
            [expected; 2],
            "{lease:?}"
        );
    }
    let stopped = [
        released(json!({"outcome": "stopped"})),
        released(json!({"outcome": "stopped", "failures": 1})),
        released(json!({})),
        lease("", 1, 100),
        foreign("", 1, 100),
    ];
    for lease in stopped {
        assert_eq!(
            [states(&lease, false), states(&lease, true)],
            [[Idle; 3], [NoLeader; 3]],
            "{lease:?}"
        );
    }
}

#[test]
fn only_an_undeclared_lease_of_another_tool_is_idle_an_hour_after_its_expiry() {
    let mut theirs = foreign("a", 1, 100);
    theirs.foreign = Some(Foreign::Election);
    let mut replaced = lease("a", 1, 100);
    replaced.foreign = theirs.foreign;
    for (lease, is_declared, now, expected) in [
        (&theirs, false, 3714, StreamState::NoLeader),
        (&theirs, false, 3715, StreamState::Idle),
        (&theirs, true, 3715, StreamState::NoLeader),
        (&replaced, false, 3715, StreamState::NoLeader),
        (&lease("a", 1, 100), false, 3715, StreamState::NoLeader),
    ] {
        let stream = ObservedStream {
            is_declared,
            ..stream(lease.clone(), now)
        };
        let (state, why) = stream.state(second(now));
        assert_eq!(
            (state, why.contains("looks abandoned")),
            (expected, expected == StreamState::Idle)
        );
    }
}

#[test]
fn a_short_ttl_and_a_minimum_hold_without_a_flag_are_never_overdue() {
    for ttl in [3000, 59_873] {
        let mut lock = lease("a", 1, 100).lock;
        lock.ttl = Some(Duration::from_millis(ttl));
        assert_eq!(lock.overdue_at(), None);
    }
}

#[test]
fn the_next_record_names_an_outcome_only_if_its_counts_prove_it() {
    let table = [
        (
            2,
            json!({"failures": 2, "failure": "x"}),
            Some(Outcome::Failed),
            Some("x"),
        ),
        (
            3,
            json!({"failures": 3, "failure": "x"}),
            Some(Outcome::Failed),
            None,
        ),
        (
            2,
            json!({"failures": 3, "failure": "x", "outcome": "failed"}),
            Some(Outcome::Failed),
            None,
        ),
        (2, json!({"finished": 1}), Some(Outcome::Finished), None),
        // Either of two leaderships may have failed.
        (3, json!({"failures": 2, "failure": "x"}), None, None),
        (
            2,
            json!({"failures": 2, "failure": "x", "outcome": "failed"}),
            None,
            None,
        ),
        (2, json!({"failures": 1}), None, None),
    ];
    for (transitions, work, outcome, failure) in table {
        let mut stream = stream(reporting(lease("a", 1, 100), json!({"failures": 1})), 100);
        let next = reporting(lease("b", transitions, 105), work.clone());
        stream.observe_lease(Some(Arc::new(next)), second(105));
        let end = stream.timeline.past[0].end.clone().unwrap();
        let seen = (
            end.how,
            end.outcome,
            end.failure.as_ref().map(crate::lock::Message::as_str),
        );
        assert_eq!(seen, (Ended::Unknown, outcome, failure), "{work}");
    }
}

#[test]
fn a_leader_stays_overdue_until_it_renews_also_if_the_time_steps_back() {
    let mut stream = stream(lease("a", 1, 100), 110);
    assert_eq!(stream.state(second(109)).0, StreamState::Overdue);
    stream.observe_lease(Some(Arc::new(lease("a", 1, 109))), second(109));
    assert_eq!(stream.state(second(109)).0, StreamState::Leading);
}
