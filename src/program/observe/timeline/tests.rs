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
fn in_a_store_that_is_polled_the_last_expiry_tells_how_a_leadership_ended() {
    for (holder, reports, next, now, how, to) in [
        ("a", false, None, 10, Ended::Released, Some(10)),
        ("a", false, Some(term("b", 9)), 10, Ended::Released, Some(9)),
        ("a", true, Some(term("b", 21)), 21, Ended::Expired, Some(20)),
        ("paused: why (kim)", false, None, 21, Ended::Released, Some(20)),
        // The end is unknown, because a holder without reports may have left a minimum hold.
        ("a", false, None, 21, Ended::Unknown, Some(20)),
        // The lock may have been renewed and released while the store could not be read.
        ("a", true, None, 60, Ended::Unknown, None),
    ] {
        let mut timeline = led_by(holder, 1);
        let mut seen = next.clone().map_or_default(|next| Observation::held(next, None));
        seen.follow(
            &Observation {
                work: reports.then(Box::default),
                ..Observation::held(term(holder, 1), Some(second(20)))
            },
            Gap::Poll(second(now)),
        );
        timeline.observe(None, &seen, second(now));
        assert_eq!(
            (timeline.leader, timeline.past),
            (next, vec![over(holder, 1, how, to)])
        );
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
