//! The contract kit finds faults, and finds none where there are none.

#![allow(clippy::unwrap_used)]

mod faulty;
mod wrapper;

use std::collections::BTreeSet;

use leasewarden::{
    lock::{InMemoryLockService, ManualClock, NoopLockService},
    testkit::{Contract, Report, Verdict},
};

use crate::faulty::{Faulty, LOST_REPLIES};

/// Each fault with the cases that must find it. Others may find it, too.
const FOUND_BY: &[(&str, &str)] = &[
    (
        "nothing is granted",
        "a_free_lock_is_granted upsert_inserts_a_missing_lock",
    ),
    (
        "everybody is granted the lock",
        "a_held_lock_is_refused_to_others racing_acquirers_have_one_winner",
    ),
    (
        "a refusal names nobody",
        "a_held_lock_is_refused_to_others upsert_of_anothers_lock_names_the_holder",
    ),
    (
        "a refusal renews the lock",
        "refused_calls_do_not_change_the_lock",
    ),
    (
        "the holder may not acquire again",
        "the_holder_may_acquire_again upsert_refreshes_the_owners_lock",
    ),
    (
        "an expired lock stays with its holder",
        "another_instance_can_acquire_an_expired_lock upsert_takes_over_an_expired_lock",
    ),
    (
        "an expired lock is lost to its holder",
        "upsert_refreshes_the_owners_expired_lock extend_lock_takes_an_expired_lock_again",
    ),
    (
        "renewals are refused",
        "the_holder_may_renew extend_lock_keeps_the_owners_lock",
    ),
    ("renewals write nothing", "a_renewal_extends_the_lock"),
    ("renewals cannot shorten the TTL", "a_shorter_ttl_applies_at_once"),
    (
        "anybody may renew",
        "renewing_anothers_lock_is_refused a_former_holder_cannot_renew extend_lock_of_anothers_lock_is_an_error a_renewal_and_a_takeover_have_one_winner",
    ),
    (
        "a free lock can be renewed",
        "renewing_a_free_lock_is_refused a_release_ends_the_grant extend_lock_of_a_free_lock_is_an_error",
    ),
    (
        "an expired lock can be renewed",
        "renewing_an_expired_lock_is_refused an_expired_grant_never_becomes_valid_again",
    ),
    (
        "releases are ignored",
        "another_instance_can_acquire_a_released_lock release_lock_frees_the_owners_lock",
    ),
    (
        "anybody may release",
        "only_the_holder_can_release_the_lock release_lock_does_not_free_anothers_lock",
    ),
    (
        "a needless release is an error",
        "releasing_a_lock_twice_changes_nothing",
    ),
    ("the record is empty", "the_state_shows_the_holder"),
    (
        "a free lock has a record",
        "the_state_of_a_free_lock_is_empty lock_info_of_a_free_lock_is_none",
    ),
    (
        "an expired lock has a state",
        "the_state_of_an_expired_lock_is_empty",
    ),
    (
        "an expired lock has no record",
        "lock_info_shows_an_expired_record",
    ),
    ("the record has another token", "the_state_shows_the_token"),
    ("all streams have one lock", "streams_are_independent"),
    ("stream names ignore case", "stream_names_are_compared_exactly"),
    ("stream names are cut off", "stream_names_are_compared_exactly"),
    (
        "a prefix is added, but not for notes",
        "notes_refer_to_the_same_locks",
    ),
    ("instance ids ignore case", "instance_ids_are_compared_exactly"),
    ("locks expire early", "a_lock_is_never_granted_before_it_expires"),
    (
        "TTLs are rounded down",
        "a_lock_is_never_granted_before_it_expires",
    ),
    ("TTLs overflow", "huge_ttls_do_not_overflow"),
    (
        "grants last too long",
        "a_grant_ends_before_a_contender_may_take_the_lock",
    ),
    (
        "reading and writing are two steps",
        "racing_acquirers_have_one_winner racing_takeovers_have_one_winner",
    ),
    (
        "a dropped call blocks the lock",
        "a_dropped_acquisition_blocks_nobody_after_its_ttl",
    ),
    (
        "a dropped call is applied later",
        "a_release_after_a_dropped_acquisition_frees_the_lock",
    ),
    (
        "each grant has a new token",
        "acquiring_again_keeps_the_token_and_the_time renewing_keeps_the_token_and_the_time",
    ),
    (
        "all grants have one token",
        "tokens_rise_after_releases tokens_rise_after_an_expiry",
    ),
    (
        "tokens begin again after a deletion",
        "tokens_rise_after_a_deletion",
    ),
    (
        "changes are never told",
        "changed_completes_on_a_release changed_completes_on_an_expiry",
    ),
    (
        "earlier changes are not told",
        "changed_notices_an_earlier_release",
    ),
    (
        "changes are told all the time",
        "changed_ignores_the_holders_own_renewals",
    ),
];

async fn run(fault: &'static str, only: &str) -> Report {
    let clock = ManualClock::new();
    let locks = Faulty::new(fault, clock.clone());
    let (one, another, deleting) = (locks.peer(), locks.peer(), locks);
    let contract = Contract::new(one, another).clock(clock).only(only);
    let delete = move |stream| {
        deleting.delete(&stream);
        std::future::ready(())
    };
    contract.delete(delete).run().await
}

fn failed(report: &Report) -> BTreeSet<&'static str> {
    let failed = report
        .results
        .iter()
        .filter(|result| matches!(result.verdict, Verdict::Failed(_)));
    failed.map(|result| result.name).collect()
}

#[tokio::test(start_paused = true)]
async fn a_correct_lock_passes() {
    run("none", "").await.assert_all_passed();
}

#[tokio::test(start_paused = true)]
async fn a_correct_lock_passes_even_if_replies_are_slow_or_lost() {
    run(LOST_REPLIES, "").await.assert_all_passed();
}

#[tokio::test(start_paused = true)]
async fn each_fault_is_found() {
    let mut missed = Vec::new();
    for (fault, cases) in FOUND_BY {
        let failed = failed(&run(fault, "").await);
        for case in cases.split(' ').filter(|case| !failed.contains(case)) {
            missed.push(format!("{fault:?} was not found by {case}, but by {failed:?}"));
        }
    }
    assert!(missed.is_empty(), "{missed:#?}");
}

/// A case that cannot fail checks nothing.
#[tokio::test(start_paused = true)]
async fn each_case_finds_a_fault() {
    let all: BTreeSet<_> = run("none", "")
        .await
        .results
        .iter()
        .map(|result| result.name)
        .collect();
    let found: BTreeSet<_> = FOUND_BY.iter().flat_map(|(_, cases)| cases.split(' ')).collect();
    assert_eq!(all, found);
}

#[tokio::test(start_paused = true)]
async fn a_failure_says_what_happened() {
    for (fault, case, says) in [
        (
            "anybody may renew",
            "renewing_anothers_lock_is_refused",
            "B renewed a lock that A holds. This must be refused, but it got a Grant",
        ),
        ("calls panic", "a_free_lock_is_granted", "the store is on fire"),
        (
            "calls are never answered",
            "a_free_lock_is_granted",
            "A called try_acquire, and got no answer within 60s",
        ),
    ] {
        let report = run(fault, case).await.to_string();
        assert!(
            report.starts_with("1 of 1 cases failed\n") && report.contains(says),
            "{report}"
        );
    }
}

#[tokio::test(start_paused = true)]
async fn a_run_without_a_complete_case_does_not_pass() {
    let report = Contract::new(NoopLockService, NoopLockService)
        .only("tokens_rise")
        .run()
        .await;
    assert!(
        report
            .to_string()
            .contains("skipped tokens_rise_after_an_expiry: the service has no fencing tokens"),
        "{report}"
    );
    assert!(std::panic::catch_unwind(|| report.assert_passed()).is_err());
}

mod long {
    use super::*;

    /// Without a manual clock, as most services are tested.
    #[tokio::test(flavor = "multi_thread", worker_threads = 2)]
    async fn a_correct_lock_passes_in_real_time() {
        let locks = InMemoryLockService::new();
        Contract::new(locks.peer(), locks.peer())
            .run()
            .await
            .assert_passed();
    }
}
