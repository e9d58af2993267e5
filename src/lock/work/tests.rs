use serde_json::json;

use super::*;

fn ended(outcome: Outcome, message: &str) -> WorkReport {
    WorkReport {
        outcome: Some(outcome),
        problem: outcome.is_failure().then(|| Message::new(message)),
        ..WorkReport::default()
    }
}

fn begun(last: Option<&WorkRecord>, expired: Option<&str>) -> WorkRecord {
    WorkRecord::begin(last, expired, "b_2", Some(&WorkReport::default())).unwrap()
}

fn after(last: &WorkRecord, report: &WorkReport) -> WorkRecord {
    WorkRecord::next(Some(&begun(Some(last), None)), Some(report)).unwrap()
}

#[test]
fn failures_in_a_row_are_counted_until_a_run_finishes_or_recovers() {
    let (failed, none) = (ended(Outcome::Failed, "exit code 3"), WorkRecord::default());
    let twice = after(&after(&none, &ended(Outcome::Stalled, "stalled")), &failed);
    assert_eq!((twice.failures, &twice.failure), (2, &failed.problem));
    assert_eq!(WorkRecord::next(Some(&twice), Some(&failed)).unwrap(), twice);
    assert_eq!(after(&twice, &ended(Outcome::Stopped, "")).failures, 2);

    let finished = after(&twice, &ended(Outcome::Finished, ""));
    assert_eq!(
        (finished.failures, &finished.failure, finished.finished),
        (0, &None, 1)
    );
    assert_eq!(after(&finished, &failed).finished, 1);
    let recovered = WorkReport {
        has_recovered: true,
        ..WorkReport::default()
    };
    assert_eq!(after(&twice, &recovered).failures, 0);
}

#[test]
fn an_expired_lock_is_a_failure_only_if_its_holder_owed_an_outcome() {
    let running = begun(None, None);
    let next = begun(Some(&running), Some("a_1"));
    assert_eq!((next.failures, next.outcome), (1, None));
    assert_eq!(next.failure.unwrap().as_str(), "a did not renew the lock in time");

    let minimum_hold = after(&running, &ended(Outcome::Finished, ""));
    let stalled = after(&running, &ended(Outcome::Stalled, "stalled"));
    assert_eq!(begun(None, Some("old_1")).failures, 0);
    assert_eq!(begun(Some(&minimum_hold), Some("a_1")).failures, 0);
    assert_eq!(begun(Some(&stalled), Some("a_1")).failures, 1);
    assert_eq!(
        begun(Some(&running), Some("b_2")).failures,
        0,
        "its own first try"
    );
}

#[test]
fn a_pause_carries_the_count_and_may_expire_but_a_holder_without_reports_drops_it() {
    let pause = "paused: migration (kim)";
    let failed = after(&WorkRecord::default(), &ended(Outcome::Failed, "exit code 3"));
    let paused = WorkRecord::begin(Some(&failed), None, pause, None).unwrap();
    let resumed = WorkRecord::next(Some(&paused), None).unwrap();
    for next in [begun(Some(&paused), Some(pause)), begun(Some(&resumed), None)] {
        assert_eq!((next.failures, &next.failure), (1, &failed.failure));
    }
    assert_eq!(WorkRecord::begin(Some(&failed), None, "plain", None), None);
    assert_eq!(WorkRecord::begin(None, None, pause, None), None);
}

#[test]
fn a_message_is_short_and_printable_whoever_wrote_it() {
    for text in [
        "x".repeat(1 << 20),
        "\u{1b}".repeat(300),
        "é\n".repeat(200),
        " ".to_owned(),
    ] {
        let message = Message::new(&text);
        assert!((1..=256).contains(&message.as_str().len()), "{message}");
        assert!(!message.as_str().contains(char::is_control), "{message}");
        assert_eq!(Message::new(message.as_str()), message);
        assert_eq!(serde_json::from_value::<Message>(json!(text)).unwrap(), message);
    }
}

#[test]
fn a_record_of_a_later_version_is_read_and_an_unreadable_one_is_none() {
    let read = |json: serde_json::Value| WorkRecord::or_none(json).unwrap();
    let later = read(json!({"outcome": "postponed", "failures": 2, "colour": "red"})).unwrap();
    assert_eq!((later.outcome, later.failures), (Some(Outcome::Unknown), 2));
    for json in [json!(null), json!("x"), json!([]), json!({"failures": -1})] {
        assert_eq!(read(json), None);
    }
}

#[test]
fn skips_count_once_and_outlast_takeovers_and_pauses() {
    let skipped = |count, last_at| WorkReport {
        skips: Some(Skips {
            count,
            last_at,
            earlier: 0,
        }),
        ..WorkReport::default()
    };
    let shown = |record: &WorkRecord| record.skips.map(|skips| (skips.total(), skips.last_at));
    let first = after(&WorkRecord::default(), &skipped(3, 100));
    assert_eq!(
        WorkRecord::next(Some(&first), Some(&skipped(3, 100))).unwrap(),
        first
    );
    assert_eq!(shown(&begun(Some(&first), Some("a_1"))), Some((3, 100)));
    let paused = WorkRecord::begin(Some(&first), None, "paused: why (kim)", None).unwrap();
    let second = after(&paused, &skipped(2, 200));
    let renewed = WorkRecord::next(Some(&second), Some(&skipped(4, 300))).unwrap();
    assert_eq!(
        [shown(&second), shown(&renewed)],
        [Some((5, 200)), Some((7, 300))]
    );
}
