//! Tables of statuses: a Lease, a time, and the status that follows.

use kube::Resource as _;
use serde_json::{from_value, json};

use super::*;
use crate::{
    crd::READY,
    program::observe::{
        lease::tests::{foreign, lease, reporting, second, wiped},
        timeline::Gap,
    },
};

fn object(status: ChangeStreamLeaderStatus) -> ChangeStreamLeader {
    let mut object: ChangeStreamLeader = from_value(json!({
        "apiVersion": "leasewarden.dev/v1beta1", "kind": "ChangeStreamLeader",
        "metadata": {"name": "orders", "namespace": "shop", "generation": 1}, "spec": {"streamName": "orders"},
    }))
    .unwrap();
    object.status = Some(status);
    object
}

/// The status that follows another one.
fn after(
    before: ChangeStreamLeaderStatus,
    lease: Option<&ObservedLease>,
    now: i64,
) -> ChangeStreamLeaderStatus {
    wanted(
        &object(before),
        lease.cloned().map(Arc::new),
        StatusPolicy::Full,
        second(now),
    )
}

fn first(lease: &ObservedLease, now: i64) -> ChangeStreamLeaderStatus {
    after(ChangeStreamLeaderStatus::default(), Some(lease), now)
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
    unlabelled.is_labelled = false;
    let table = [
        (lease("a", 1, 100), 101, "a True LeaseHeld 115"),
        (lease("a", 1, 100), 114, "a True LeaseHeld 115"),
        (lease("a", 1, 100), 115, "- False LeaseExpired -1 a Expired 115"),
        (lease("", 1, 100), 101, "- False LeaseReleased -1 a Released 100"),
        (wiped(1, 100), 101, "- Unknown HolderWiped -1 a Wiped 100"),
        (wiped(1, 100), 115, "- False LeaseFree -1 a Wiped 100"),
        (foreign("x", 1, 100), 101, "x True LeaseHeld 115"),
        (foreign("", 1, 100), 101, "- False LeaseFree -1"),
        (unlabelled, 101, "a True LeaseHeld -1"),
    ];
    for (lease, now, expected) in table {
        assert_eq!(brief(&first(&lease, now)), expected);
    }
    let missing = after(ChangeStreamLeaderStatus::default(), None, 100);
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
        let next = after(held.clone(), lease.as_ref(), 121);
        assert_eq!(brief(&next), expected);
        // The answer is stable, so it is written once.
        let again = after(next.clone(), lease.as_ref(), 122);
        assert_eq!(reason_to_write(&next, &again, second(122)), None, "{expected}");
    }
}

#[test]
fn a_leader_that_renewed_late_still_leads() {
    let expired = first(&lease("a", 1, 100), 116);
    let late = after(expired, Some(&lease("a", 1, 117)), 118);
    assert_eq!(brief(&late), "a True LeaseHeld 132");
}

#[test]
fn an_expiry_that_another_replica_wrote_stays() {
    let expired = first(&lease("a", 1, 100), 116);
    // By this replica's estimate, it is earlier.
    let again = after(expired.clone(), Some(&lease("a", 1, 100)), 114);
    assert_eq!(reason_to_write(&expired, &again, second(114)), None);
}

#[test]
fn the_history_is_bounded_and_has_each_leadership_once() {
    let mut status = ChangeStreamLeaderStatus::default();
    for transitions in 1..30 {
        let at = 100 + transitions;
        status = after(status, Some(&lease("a", transitions, at)), at);
        status = after(status, Some(&lease("", transitions, at)), at);
        status = after(status, Some(&lease("", transitions, at)), at);
    }
    let transitions: Vec<_> = status
        .history
        .iter()
        .map(|past| past.lease_transitions.unwrap())
        .collect();
    assert_eq!(transitions, (20..30).rev().collect::<Vec<_>>());
}

#[test]
fn renewals_are_written_once_for_two_thirds_of_a_ttl() {
    let (mut status, mut writes) = (first(&lease("a", 1, 0), 0), Vec::new());
    // Renewed every five seconds, and looked at every second.
    for now in 1..=100 {
        let renewed = lease("a", 1, now / 5 * 5);
        let next = after(status.clone(), Some(&renewed), now);
        if let Some(reason) = reason_to_write(&status, &next, second(now)) {
            assert_eq!(reason, WriteReason::Refresh);
            writes.push(now);
            status = next;
        }
        assert!(status.expiration_time.as_ref().unwrap().0 > second(now));
    }
    assert_eq!(writes, [13, 23, 33, 43, 53, 63, 73, 83, 93]);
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
    // The TTL is 15 s, and a sixth of it is 2.5 s.
    assert_eq!(seconds(&status, Some(&held), 100), Some(12));
    assert_eq!(seconds(&without, Some(&held), 100), Some(15));
    // It has expired a moment after the status was computed.
    assert_eq!(seconds(&without, Some(&held), 115), Some(1));
    assert_eq!(seconds(&first(&held, 115), Some(&held), 115), None);
    let emptied = wiped(1, 100);
    assert_eq!(seconds(&first(&emptied, 114), Some(&emptied), 115), Some(1));
    // The renewal is late.
    assert_eq!(seconds(&status, Some(&held), 114), Some(1));
    let free = lease("", 1, 100);
    assert_eq!(seconds(&first(&free, 100), Some(&free), 100), None);
    assert_eq!(seconds(&without, None, 100), Some(60));
}

#[test]
fn with_transitions_only_no_expiry_is_shown() {
    let object = object(ChangeStreamLeaderStatus::default());
    let lease = lease("a", 1, 100);
    let status = wanted(
        &object,
        Some(Arc::new(lease)),
        StatusPolicy::TransitionsOnly,
        second(100),
    );
    assert_eq!(brief(&status), "a True LeaseHeld -1");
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
        let next = after(before.clone(), Some(&behind(lag, 105)), 105);
        assert_eq!(
            reason_to_write(&before, &next, second(105)),
            is_off.then_some(WriteReason::Lag)
        );
    }
}

#[test]
fn fields_that_an_older_crd_drops_are_not_written_again_and_again() {
    let failed = reporting(
        lease("", 1, 100),
        json!({"outcome": "failed", "failures": 1, "failure": "x"}),
    );
    let mut stored = first(&failed, 100);
    (stored.work, stored.history[0].outcome, stored.history[0].failure) = (None, None, None);
    let again = after(stored.clone(), Some(&failed), 101);
    assert_eq!(reason_to_write(&stored, &again, second(101)), None);
}

#[test]
fn an_overdue_leader_that_another_replica_wrote_stays() {
    let overdue = first(&lease("a", 1, 100), 110);
    let again = after(overdue.clone(), Some(&lease("a", 1, 100)), 109);
    assert_eq!(reason_to_write(&overdue, &again, second(109)), None);
}
