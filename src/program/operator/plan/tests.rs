//! Table tests of the status, the priority and the Events that `plan` returns for a Lease and a time.

mod events;
mod skips;

use kube::Resource as _;
use serde_json::{from_value, json};

use super::*;
use crate::{
    crd::ChangeStreamLeader,
    lease::protocol::wire::Component,
    program::observe::{
        lease::tests::{foreign, lease, reporting, second, wiped},
        timeline::Gap,
    },
};

fn plan_with(
    status: ChangeStreamLeaderStatus,
    lease: Option<&ObservedLease>,
    now: i64,
    facts: Facts,
) -> Plan {
    let mut object: ChangeStreamLeader = from_value(json!({
        "apiVersion": "leasewarden.dev/v1beta1", "kind": "ChangeStreamLeader",
        "metadata": {"name": "orders", "namespace": "shop", "generation": 1}, "spec": {"streamName": "orders"},
    }))
    .unwrap();
    object.status = Some(status);
    let now = second(now);
    plan(
        &object.into(),
        lease.cloned().map(Arc::new).as_ref(),
        Facts { now, ..facts },
    )
}

fn planned(before: &ChangeStreamLeaderStatus, lease: Option<&ObservedLease>, now: i64) -> Plan {
    plan_with(before.clone(), lease, now, Facts::default())
}

fn first(lease: &ObservedLease, now: i64) -> ChangeStreamLeaderStatus {
    planned(&ChangeStreamLeaderStatus::default(), Some(lease), now).status
}

/// In one line: the leader, the condition `Held`, `expirationTime`, and the history.
fn brief(status: &ChangeStreamLeaderStatus) -> String {
    let held = status.condition(HELD).unwrap();
    let history = status.history.iter().map(|past| {
        let to = past.to.as_ref().map_or(-1, |to| to.0.as_second());
        format!(" {} {:?} {to}", past.holder_identity, past.ended)
    });
    format!(
        "{} {} {} {}{}",
        status.holder_identity.as_deref().unwrap_or("-"),
        held.status,
        held.reason,
        status.expiration_time.as_ref().map_or(-1, |at| at.0.as_second()),
        history.collect::<String>()
    )
}

#[test]
fn a_status_follows_from_the_lease_and_the_time() {
    let mut unlabelled = lease("a", 1, 100);
    unlabelled.component = Component::Missing;
    let without_ttl = |holder: &str, at| -> ObservedLease {
        let spec = json!({"holderIdentity": holder, "renewTime": format!("{:.6}", second(at))});
        from_value(json!({"metadata": {"name": "orders", "uid": "u", "resourceVersion": "1"}, "spec": spec}))
            .unwrap()
    };
    let table = [
        (lease("a", 1, 100), 101, "a True LeaseHeld 115"),
        (lease("a", 1, 100), 114, "a True LeaseHeld 115"),
        (lease("a", 1, 100), 115, "- False LeaseExpired -1 a Expired 115"),
        (lease("", 1, 100), 101, "- False LeaseReleased -1 a Released 100"),
        (wiped(1, 100), 101, "- Unknown HolderWiped -1 a Wiped 100"),
        (wiped(1, 100), 115, "- False LeaseFree -1 a Wiped 100"),
        (foreign("x", 1, 100), 101, "x True LeaseHeld 115"),
        (foreign("", 1, 100), 101, "- False LeaseFree -1"),
        // Without `leaseDurationSeconds`, standbys assume the default TTL.
        (without_ttl("x", 100), 114, "x True LeaseHeld -1"),
        (
            without_ttl("x", 100),
            1000,
            "- False LeaseExpired -1 x Expired 115",
        ),
        (unlabelled, 101, "a True LeaseHeld -1"),
    ];
    for (lease, now, expected) in table {
        let status = first(&lease, now);
        assert_eq!(brief(&status), expected);
        let time = status.expiration_time.as_ref().map(|time| time.0.to_string());
        let column = time.as_deref().unwrap_or("within 15s");
        assert_eq!(
            status.expires.as_deref(),
            expected.contains("True").then_some(column)
        );
        assert_eq!(planned(&status, Some(&lease), now).priority, None, "{expected}");
    }
    let missing = planned(&ChangeStreamLeaderStatus::default(), None, 100).status;
    assert_eq!(brief(&missing), "- False LeaseNotFound -1");
}

#[test]
fn the_next_status_remembers_the_last_leader() {
    let held = first(&lease("a", 1, 100), 101);
    let seen = |mut later: ObservedLease| {
        later.lock.follow(&lease("a", 1, 100).lock, Gap::None);
        later
    };
    let mut other_lease = lease("b", 1, 110);
    other_lease.meta_mut().uid = Some("another".to_owned());
    let table = [
        (Some(lease("", 1, 110)), "- False LeaseReleased -1 a Released 110"),
        (
            Some(seen(lease("b", 2, 110))),
            "b True LeaseHeld 125 a TakenOver 110",
        ),
        (
            Some(seen(lease("b", 2, 120))),
            "b True LeaseHeld 135 a Expired 115",
        ),
        (
            Some(seen(foreign("", 1, 110))),
            "- False LeaseFree -1 a Released 110",
        ),
        // More happened in between than the operator saw.
        (Some(lease("c", 5, 110)), "c True LeaseHeld 125 a Unknown -1"),
        (Some(other_lease), "b True LeaseHeld 125 a Deleted -1"),
        (None, "- False LeaseNotFound -1 a Deleted -1"),
    ];
    for (lease, expected) in table {
        let next = planned(&held, lease.as_ref(), 121).status;
        assert_eq!(brief(&next), expected);
        // Planning again needs no second write.
        assert_eq!(planned(&next, lease.as_ref(), 122).priority, None, "{expected}");
    }
}

#[test]
fn a_leader_that_renewed_late_still_leads() {
    let expired = first(&lease("a", 1, 100), 116);
    let late = planned(&expired, Some(&lease("a", 1, 117)), 118).status;
    assert_eq!(brief(&late), "a True LeaseHeld 132");
}

#[test]
fn an_expiry_that_another_replica_wrote_stays() {
    let expired = first(&lease("a", 1, 100), 116);
    // By this replica's estimate of the server's time, the lock has not expired yet.
    assert_eq!(planned(&expired, Some(&lease("a", 1, 100)), 114).priority, None);
}

#[test]
fn an_expiry_that_seems_one_second_earlier_is_not_worth_a_write() {
    let shown = first(&lease("a", 1, 102), 102);
    for (written, priority) in [(101, None), (100, Some(Priority::Refresh))] {
        let mut renewed = lease("a", 1, 102);
        renewed.lock.expiry = Some(second(written + 15));
        assert_eq!(planned(&shown, Some(&renewed), 103).priority, priority);
    }
}

#[test]
fn the_history_is_bounded_and_has_each_leadership_once() {
    let mut status = ChangeStreamLeaderStatus::default();
    for transitions in 1..30 {
        let at = 100 + transitions;
        status = planned(&status, Some(&lease("a", transitions, at)), at).status;
        status = planned(&status, Some(&lease("", transitions, at)), at).status;
        status = planned(&status, Some(&lease("", transitions, at)), at).status;
    }
    let transitions: Vec<_> = status
        .history
        .iter()
        .map(|past| past.lease_transitions.unwrap())
        .collect();
    assert_eq!(transitions, (20..30).rev().collect::<Vec<_>>());
}

#[test]
fn renewals_are_written_once_for_two_thirds_of_a_ttl_if_the_policy_and_the_budget_allow() {
    let due = refresh_at(&first(&lease("a", 1, 0), 0)).unwrap().as_second() + 1;
    let table: [(_, _, &[i64]); 3] = [
        (
            StatusPolicy::Full,
            false,
            &[0, due, due + 10, due + 20, due + 30, due + 40, 60, 65],
        ),
        // The leader is elected, turns overdue, and expires.
        (StatusPolicy::Full, true, &[0, 60, 65]),
        (StatusPolicy::TransitionsOnly, false, &[0, 60, 65]),
    ];
    for (policy, is_over_budget, expected) in table {
        let mut status = ChangeStreamLeaderStatus::default();
        let mut writes = Vec::new();
        // Renewed every five seconds until second 50, and looked at every second.
        for now in 0..=100 {
            let facts = Facts {
                policy,
                is_over_budget,
                ..Facts::default()
            };
            let plan = plan_with(
                status.clone(),
                Some(&lease("a", 1, now.min(50) / 5 * 5)),
                now,
                facts,
            );
            if let Some(priority) = plan.priority {
                assert_eq!(priority == Priority::Refresh, (1..60).contains(&now), "{now}");
                writes.push(now);
                status = plan.status;
            }
            let is_shown = status.expiration_time.as_ref().map(|at| at.0 > second(now));
            assert_eq!(
                is_shown,
                (expected.len() > 3 && now < 65).then_some(true),
                "{now}"
            );
        }
        assert_eq!(writes, expected);
    }
}

#[test]
fn an_object_is_reconciled_again_when_its_lock_may_expire() {
    let held = lease("a", 1, 100);
    let status = first(&held, 100);
    let without = ChangeStreamLeaderStatus {
        expiration_time: None,
        ..status.clone()
    };
    let seconds = |status: &_, lease: Option<&_>, now| {
        requeue_after(status, lease, second(now)).map(|wait| wait.as_secs())
    };
    let due = refresh_at(&status).unwrap().as_second().abs_diff(100);
    assert_eq!(seconds(&status, Some(&held), 100), Some(due));
    assert_eq!(seconds(&without, Some(&held), 100), Some(15));
    // The lock has expired a moment after the status was computed.
    assert_eq!(seconds(&without, Some(&held), 115), Some(1));
    assert_eq!(seconds(&first(&held, 115), Some(&held), 115), None);
    let emptied = wiped(1, 100);
    assert_eq!(seconds(&first(&emptied, 114), Some(&emptied), 115), Some(1));
    // The renewal is late.
    assert_eq!(seconds(&status, Some(&held), 114), Some(1));
    let free = lease("", 1, 100);
    assert_eq!(seconds(&first(&free, 100), Some(&free), 100), None);
    assert_eq!(seconds(&without, None, 100), Some(60));
    let mut unlabelled = free;
    unlabelled.component = Component::Missing;
    assert_eq!(
        seconds(&first(&unlabelled, 100), Some(&unlabelled), 100),
        Some(15)
    );
}

#[test]
fn an_expiry_that_was_left_out_comes_back_as_a_late_refresh() {
    let held = lease("a", 1, 100);
    let facts = Facts {
        policy: StatusPolicy::TransitionsOnly,
        ..Facts::default()
    };
    let without = plan_with(ChangeStreamLeaderStatus::default(), Some(&held), 100, facts).status;
    let plan = planned(&without, Some(&held), 101);
    assert_eq!(
        [&without, &plan.status].map(brief),
        ["a True LeaseHeld -1", "a True LeaseHeld 115"]
    );
    assert_eq!(plan.priority, Some(Priority::LateRefresh));
}

#[test]
fn refreshes_of_the_same_second_are_spread_between_the_second_renewal_and_the_last_sixth() {
    for (ttl, least_ms, most_ms) in [(15, 2500, 3750), (60, 10_000, 15_000)] {
        let mut status = first(&lease("a", 1, 100), 100);
        status.lease_duration_seconds = Some(ttl);
        let mut tenths = [0; 10];
        for uid in 0..1000 {
            status.lease_uid = Some(uid.to_string());
            let left = second(115)
                .duration_since(refresh_at(&status).unwrap())
                .as_millis();
            assert!((least_ms..most_ms).contains(&left), "{left}");
            tenths[usize::try_from((left - least_ms) * 10 / (most_ms - least_ms)).unwrap()] += 1;
        }
        assert!(tenths.iter().all(|count| *count < 150), "{tenths:?}");
    }
}

#[test]
fn a_stored_status_without_expires_gets_it_once() {
    let held = lease("a", 1, 100);
    let mut old = first(&held, 100);
    old.expiration_time = None;
    old.expires = None;
    let facts = || Facts {
        is_over_budget: true,
        ..Facts::default()
    };
    let plan = plan_with(old, Some(&held), 101, facts());
    assert_eq!(plan.priority, Some(Priority::LateRefresh));
    assert_eq!(plan.status.expires.as_deref(), Some("within 15s"));
    let renewed = lease("a", 1, 105);
    assert_eq!(
        plan_with(plan.status, Some(&renewed), 106, facts()).priority,
        None
    );
}

#[test]
fn another_streams_lease_is_a_conflict() {
    let mut other = lease("a", 1, 100);
    other.named_stream = Some("payments".to_owned());
    let status = first(&other, 100);
    assert_eq!(brief(&status), "- Unknown LeaseConflict -1");
    let ready = status.condition(READY).unwrap();
    assert_eq!(
        (ready.status.as_str(), ready.reason.as_str()),
        ("False", "LeaseConflict")
    );
    assert!(ready.message.contains("\"payments\"") && ready.message.contains("\"orders\""));
}

#[test]
fn a_lag_is_written_for_its_own_sake_only_when_it_is_far_off() {
    let behind = |lag: u64, at| reporting(lease("a", 1, at), json!({"lag_s": lag}));
    for (shown, lag, is_off) in [
        (0, 5, false),
        (0, 6, true),
        (600, 660, false),
        (600, 700, true),
        (600, 0, true),
    ] {
        let before = first(&behind(shown, 100), 100);
        assert_eq!(
            planned(&before, Some(&behind(lag, 105)), 105).priority,
            is_off.then_some(Priority::Lag)
        );
    }
}

#[test]
fn an_overdue_leader_that_another_replica_wrote_stays() {
    let overdue = first(&lease("a", 1, 100), 110);
    assert_eq!(planned(&overdue, Some(&lease("a", 1, 100)), 109).priority, None);
}

#[test]
fn an_overdue_leader_needs_a_live_read_and_may_be_deferred_but_other_changes_are_not() {
    let leading = first(&lease("a", 1, 100), 100);
    for (lease, defers_overdue, expected) in [
        (lease("a", 1, 100), false, (StreamState::Overdue, true, true)),
        (lease("a", 1, 100), true, (StreamState::Leading, false, false)),
        (lease("b", 2, 100), true, (StreamState::Leading, true, false)),
    ] {
        let facts = Facts {
            defers_overdue,
            ..Facts::default()
        };
        let plan = plan_with(leading.clone(), Some(&lease), 111, facts);
        let state = resource::state(&plan.status).unwrap();
        assert_eq!((state, plan.priority.is_some(), plan.needs_live_read), expected);
    }
}
