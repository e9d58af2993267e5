//! The writes that skipped events cause.

use super::*;

fn skipping(holder: &str, count: u64, at: i64) -> ObservedLease {
    reporting(
        lease(holder, 1, at),
        json!({"skips": {"count": count, "last_at": at}}),
    )
}

fn why(status: &ChangeStreamLeaderStatus) -> &str {
    &status.condition(WORKING).unwrap().message
}

#[test]
fn a_rising_count_is_written_only_within_the_budget() {
    let [before, after] = [skipping("a", 3, 100), skipping("a", 9, 105)];
    assert!(after.only_renews(&before));
    let plan = planned(&first(&before, 100), Some(&after), 105);
    assert_eq!(plan.priority, Some(Priority::Lag));
    assert_eq!(resource::state(&plan.status), Some(StreamState::Leading));
    assert!(why(&plan.status).contains("Skipped 9 events"));
    assert_eq!(planned(&plan.status, Some(&after), 106).priority, None);
    assert_eq!(
        planned(&plan.status, Some(&after), 116).priority,
        Some(Priority::Change)
    );
}

#[test]
fn with_transitions_only_the_status_shows_skips_without_their_count() {
    let plan_at = |status, count, at| {
        let facts = Facts {
            policy: StatusPolicy::TransitionsOnly,
            ..Facts::default()
        };
        plan_with(status, Some(&skipping("a", count, at)), at, facts)
    };
    let status = plan_at(ChangeStreamLeaderStatus::default(), 3, 100).status;
    assert!(why(&status).contains("Skipped events in the last 15 minutes"));
    assert_eq!(plan_at(status, 9, 105).priority, None);
}

#[test]
fn old_skips_leave_the_status_although_the_lease_does_not_change() {
    let released = skipping("", 3, 100);
    let status = first(&released, 999);
    assert!(why(&status).contains("Skipped 3 events"));
    assert_eq!(
        requeue_after(&status, Some(&released), second(1000)),
        Some(LAG_POLL)
    );
    let plan = planned(&status, Some(&released), 1030);
    assert_eq!(plan.priority, Some(Priority::Change));
    assert!(!why(&plan.status).contains("Skipped") && plan.events.is_empty());
    assert_eq!(requeue_after(&plan.status, Some(&released), second(1030)), None);
}
