use serde_json::{Value, json};

use super::*;
use crate::program::observe::lease::tests::{foreign, lease, second};

fn term(holder: &str, from: i64) -> Term {
    Term {
        holder: holder.to_owned(),
        transitions: None,
        token: Some(from),
        from: Some(second(from)),
        end: None,
    }
}

fn over(holder: &str, from: i64, how: Ended, to: Option<i64>) -> Term {
    ended(term(holder, from), End::new(how, to.map(second)))
}

pub(crate) fn led_by(holder: &str, from: i64) -> Timeline {
    Timeline {
        leader: Some(term(holder, from)),
        ..Timeline::default()
    }
}

#[test]
fn the_watch_tells_how_a_leadership_ended() {
    let table = [
        ("released", lease("", 1, 5), lease("b", 2, 6), Ended::Released),
        ("expired", lease("a", 1, 5), lease("b", 2, 20), Ended::Expired),
        (
            "overwritten",
            lease("a", 1, 5),
            lease("b", 2, 6),
            Ended::TakenOver,
        ),
        (
            "released by another tool",
            foreign("a", 1, 5),
            foreign("", 1, 6),
            Ended::Released,
        ),
    ];
    for (what, earlier, mut later, ended) in table {
        later.lock.follow(&earlier.lock, Gap::None);
        let previous = later.lock.previous.unwrap();
        assert_eq!(
            (previous.holder.as_str(), previous.ended()),
            ("a", Some(ended)),
            "{what}"
        );
    }
    // The same leadership goes on, and nothing is forgotten.
    let (mut second, mut third) = (lease("b", 2, 6).lock, lease("b", 2, 9).lock);
    second.follow(&lease("", 1, 5).lock, Gap::None);
    third.follow(&second, Gap::None);
    assert!(third.previous.is_some() && third.previous == second.previous);
}

#[test]
fn after_a_missed_version_the_end_is_unknown() {
    let mut later = lease("b", 2, 6).lock;
    later.follow(&lease("a", 1, 5).lock, Gap::Unknown);
    assert_eq!(later.previous, None);
}

#[test]
fn in_a_store_that_is_polled_the_next_record_tells_how_a_leadership_ended() {
    let once = |why: &str| json!({"failures": 1, "failure": why});
    let (fine, expiry) = (json!({}), once("a did not renew the lock in time"));
    let hold = json!({"outcome": "finished", "minimum_hold": true});
    let own_failure = |failures| json!({"failures": failures, "failure": "x", "outcome": "failed"});
    // The lock would expire at second 20. The next leader begins at the time of the poll, unless its record is null.
    for (holder, work, next, now, expected) in [
        ("a", &fine, Value::Null, 10, "Unknown freed 10"),
        ("a", &Value::Null, Value::Null, 10, "Unknown freed 10"),
        ("a", &fine, fine.clone(), 10, "Unknown freed 10"),
        ("a", &once("x"), once("x"), 10, "Unknown freed 10"),
        ("a", &fine, own_failure(1), 10, "Unknown freed 10"),
        ("a", &fine, once("x"), 10, "Released Failed x 10"),
        ("a", &fine, own_failure(2), 10, "Unknown Failed 10"),
        (
            "a",
            &fine,
            once("stalled: no progress for 1s"),
            10,
            "Unknown Stalled stalled: no progress for 1s 10",
        ),
        (
            "a",
            &fine,
            once("crashed, and its container has restarted"),
            10,
            "Crashed(Restarted) Failed crashed, and its container has restarted 10",
        ),
        (
            "a_1",
            &fine,
            expiry.clone(),
            21,
            "Expired Failed a did not renew the lock in time 20",
        ),
        ("a", &hold, fine.clone(), 21, "Released Finished 20"),
        ("paused: why (kim)", &Value::Null, Value::Null, 21, "Released 20"),
        // Others have led and failed between two polls.
        (
            "a",
            &fine,
            json!({"failures": 2, "failure": "x"}),
            10,
            "Unknown 10",
        ),
        ("c", &fine, expiry.clone(), 21, "Unknown 20"),
        // A holder without reports may have left a minimum hold.
        ("a", &Value::Null, Value::Null, 21, "Unknown 20"),
        // The lock may have been renewed and released while the store could not be read.
        ("a", &fine, Value::Null, 60, "Unknown"),
        ("a", &fine, once("x"), 60, "Unknown"),
    ] {
        let with = |term, expiry, work: &Value| Observation {
            work: serde_json::from_value(work.clone()).unwrap(),
            ..Observation::held(term, expiry)
        };
        let mut seen = match next {
            Value::Null => Observation::default(),
            _ => with(term("b", now), None, &next),
        };
        seen.follow(
            &with(term(holder, 1), Some(second(20)), work),
            Gap::Poll(second(now)),
        );
        let mut timeline = led_by(holder, 1);
        timeline.observe(None, &seen, second(now));
        // The dashboard merges in what it knew before.
        timeline.merge(led_by(holder, 1));
        let end = timeline.past[0].end.as_ref().unwrap();
        let words = [
            Some(end.to_string()),
            end.is_freed.then(|| "freed".to_owned()),
            end.outcome.map(|outcome| outcome.name().to_owned()),
            end.failure.as_ref().map(ToString::to_string),
            end.at.map(|at| at.as_second().to_string()),
        ];
        let words: Vec<_> = words.into_iter().flatten().collect();
        assert_eq!(words.join(" "), expected, "{holder} {work} {next} {now}");
    }
}

#[test]
fn a_renewal_ends_nothing() {
    let mut timeline = led_by("a", 1);
    timeline.observe(
        None,
        &Observation::held(term("a", 1), Some(second(40))),
        second(30),
    );
    timeline.merge(led_by("a", 1));
    assert_eq!(timeline, led_by("a", 1));
}

#[test]
fn a_token_that_comes_after_its_holder_makes_no_second_leadership() {
    let mut early = led_by("a", 1);
    early.leader.as_mut().unwrap().token = None;
    let mut timeline = early.clone();
    timeline.observe(None, &Observation::held(term("a", 1), None), second(2));
    timeline.merge(early);
    assert_eq!(timeline, led_by("a", 1));
}

#[test]
fn an_end_during_an_outage_is_unknown_until_the_operator_tells() {
    let mut seen = led_by("b", 25);
    seen.merge(led_by("a", 1));
    let unknown = seen.clone();
    assert_eq!(unknown.past, [over("a", 1, Ended::Unknown, None)]);

    let told = Timeline {
        past: vec![over("a", 1, Ended::Released, Some(24))],
        ..led_by("b", 25)
    };
    for (mut later, earlier) in [(told.clone(), unknown.clone()), (unknown, told.clone())] {
        later.merge(earlier);
        assert_eq!(later, told);
    }
}
