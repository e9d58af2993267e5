//! The Events that a sequence of Lease changes causes.

use super::*;

#[test]
fn each_change_has_its_events_once() {
    let held = |holder, transitions| Some(lease(holder, transitions, 100));
    let work = |holder, transitions, work| Some(reporting(lease(holder, transitions, 100), work));
    let failure = |outcome| json!({"outcome": outcome, "failures": 1, "failure": "x"});
    let mut conflict = lease("a", 1, 100);
    conflict.named_stream = Some("payments".to_owned());
    // Each row follows the one before it.
    #[rustfmt::skip]
    let story = [
        (None, 100, "Normal LeaseNotFound: There is no Lease yet. The first instance creates it."),
        (held("a", 1), 100, "Normal LeaderElected: a leads."),
        (held("b", 2), 100, "Normal LeaderChanged: b took over from a."),
        (held("a", 5), 100, "Normal LeaderChanged: a took over from b. The operator missed 2 short leaderships in between."),
        (held("", 5), 100, "Normal LeaderReleased: a released the lock."),
        (held("paused: x (kim)", 6), 100, "Normal StreamPaused: The stream is paused: x (kim)."),
        (held("paused: x (kim)", 6), 115, "Normal LeaderReleased: The pause has ended."),
        (work("a", 9, json!({"finished": 2})), 100, "Normal LeaderElected: a leads."),
        (work("a", 9, json!({"problem": "x"})), 100, "Warning WorkProblem: The leader reports a problem (x)."),
        (work("a", 9, json!({})), 100, "Normal WorkRecovered: The work no longer fails."),
        (work("", 9, failure("failed")), 100, "Warning WorkFailed: Failed once (x)."),
        (work("a", 10, json!({})), 100, "Normal WorkRecovered: The work no longer fails.|Normal LeaderElected: a leads."),
        (work("a", 10, failure("stalled")), 100, "Warning WorkStalled: Failed once (x)."),
        (work("a", 10, failure("stalled")), 115, "Warning LeaseExpired: The lock of a has expired after its work stalled."),
        (held("b", 11), 100, "Normal LeaderElected: b leads."),
        (held("b", 11), 115, "Warning LeaseExpired: b did not renew the lock in time."),
        (held("a", 12), 100, "Normal LeaderElected: a leads."),
        (Some(wiped(12, 100)), 100, "Warning HolderWiped: Somebody removed the leader a from the Lease."),
        (Some(conflict), 100, "Warning LeaseConflict: The Lease belongs to another stream."),
        (None, 100, "Warning LeaseNotFound: The Lease was deleted."),
    ];
    let mut status = ChangeStreamLeaderStatus::default();
    for (lease, now, expected) in story {
        let plan = planned(&status, lease.as_ref(), now);
        let told = plan
            .events
            .iter()
            .map(|event| format!("{:?} {}: {}", event.type_, event.reason, event.text));
        assert_eq!(told.collect::<Vec<_>>().join("|"), expected);
        status = plan.status;
        // Another write, such as for a new generation, repeats no Event.
        status.observed_generation = None;
        assert!(
            planned(&status, lease.as_ref(), now).events.is_empty(),
            "{expected}"
        );
    }
}
