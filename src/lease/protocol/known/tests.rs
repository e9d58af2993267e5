//! Single decisions of [`Known`]. Whole schedules are in [`model`](crate::lease::protocol::model).

use std::time::UNIX_EPOCH;

use serde_json::{Value, json};

use super::*;
use crate::lease::protocol::{
    read::tests::lease,
    time,
    wire::{Annotations, Spec},
};

impl Known {
    /// Whether there is anything to [forget](Self::forget_times).
    pub(crate) fn has_times(&self) -> bool {
        (self.learned, self.trusts_clocks) != (None, true)
    }

    /// Forgets what matters only if replies have the server's time.
    pub(crate) fn forget_times(&mut self) {
        (self.learned, self.trusts_clocks) = (None, true);
    }
}

/// The time this many milliseconds after the beginning.
pub(crate) fn now(millis: u64) -> Moment {
    Moment::from_origin(Duration::from_secs(1000) + Duration::from_millis(millis))
}

/// The same time on a correct wall clock.
pub(crate) fn wall(millis: u64) -> SystemTime {
    UNIX_EPOCH + Duration::from_secs(1_700_000_000) + Duration::from_millis(millis)
}

fn known() -> Known {
    Known::new(StreamName::new("orders").unwrap())
}

/// Contender `id`, with a TTL of 15 s.
pub(crate) fn own(id: &str) -> InstanceState {
    InstanceState::new(InstanceId::new(id).unwrap(), format!("writer-{id}"))
}

pub(crate) fn knowing(lease: Lease) -> Known {
    let mut known = known();
    known.learn(now(0), wall(0), lease).unwrap();
    known
}

pub(crate) fn seen(spec: &Value) -> Known {
    knowing(lease(&json!({}), spec))
}

/// A process in which `a` has acquired a free lock at the beginning.
fn led() -> (Known, InstanceState) {
    let (mut known, mut a) = (seen(&json!({})), own("a"));
    acquires(&mut known, &mut a, 0);
    (known, a)
}

fn acquires(known: &mut Known, own: &mut InstanceState, millis: u64) -> Grant {
    ask(known, own, millis, Operation::Acquire).unwrap().unwrap()
}

/// Makes a call whose writes are applied at once, and returns the answer.
fn ask(
    known: &mut Known,
    own: &mut InstanceState,
    millis: u64,
    operation: Operation,
) -> Result<Option<Grant>, LockError> {
    let mut is_fresh = false;
    own.begin(operation, None);
    loop {
        match known.decide(now(millis), wall(millis), own, operation, is_fresh) {
            Step::Done(answer) => {
                own.end(&answer);
                return answer;
            }
            Step::Read => known.stale = false,
            Step::Create => panic!("there is a Lease"),
            Step::Write(write) => {
                own.sending(write.clone());
                let mut lease = write.body;
                lease.metadata.resource_version = Some((lease.version() + 1).to_string());
                known.learn(now(millis), wall(millis), lease).unwrap();
            }
        }
        is_fresh = true;
    }
}

fn takes(known: &Known, id: &str, millis: u64) -> bool {
    matches!(
        known.decide(now(millis), wall(millis), &own(id), Operation::Acquire, true),
        Step::Write(_) | Step::Create
    )
}

/// Lets somebody else edit the Lease.
fn edit(known: &mut Known, millis: u64, edit: impl FnOnce(&mut Lease)) {
    let mut lease = known.lease.clone().unwrap();
    edit(&mut lease);
    lease.metadata.resource_version = Some((lease.version() + 1).to_string());
    known.learn(now(millis), wall(millis), lease).unwrap();
}

fn shorten(lease: &mut Lease) {
    lease.spec.lease_duration_seconds = Some(1);
}

// Reported against client-go (#448) and fabric8.
#[test]
fn scenario_05_a_wrong_wall_clock_does_not_change_the_time_of_a_takeover() {
    let spec = json!({"holderIdentity": "a", "renewTime": "2023-11-14T22:13:20.000000Z", "leaseDurationSeconds": 15});
    for ahead in [60, 3600] {
        for wrong in [
            wall(0) + Duration::from_secs(ahead),
            wall(0) - Duration::from_secs(ahead),
        ] {
            let mut known = known();
            let date = Some(wall(0));
            let lease = Lease {
                date,
                ..lease(&json!({}), &spec)
            };
            known.learn(now(0), wrong, lease).unwrap();
            assert!(!takes(&known, "b", 14_999));
            assert!(takes(&known, "b", 15_000), "the lock has expired");
        }
    }
}

// Reported against Kubernetes (#47671) and fabric8 (#7160).
#[test]
fn scenario_06_a_contender_waits_for_the_ttl_in_the_lease() {
    let known = seen(&json!({"holderIdentity": "a", "leaseDurationSeconds": 30}));
    assert!(!takes(&known, "b", 29_999));
    assert!(takes(&known, "b", 30_000));
}

// Reported against client-go (#575) and kube-leader-election.
#[test]
fn scenario_14_contenders_wait_for_a_wiped_holder_but_not_after_a_release() {
    for free in [json!({"holderIdentity": ""}), json!({}), Value::Null] {
        assert!(takes(&seen(&free), "b", 0), "{free}");
    }
    let (mut known, mut a) = led();
    edit(&mut known, 1000, |lease| {
        lease.spec.holder_identity = None;
    });
    assert!(!takes(&known, "b", 14_999));
    assert!(
        ask(&mut known, &mut a, 2000, Operation::Renew).is_ok(),
        "and it puts itself back"
    );
}

// Reported against kube-lease-manager.
#[test]
fn scenario_17_a_former_leaders_late_renewal_writes_nothing() {
    let ((mut known, mut a), mut b) = (led(), own("b"));
    ask(&mut known, &mut b, 15_000, Operation::Acquire).unwrap();
    let version = known.version();
    assert!(
        matches!(ask(&mut known, &mut a, 15_001, Operation::Renew), Err(LockError::Held { holder, .. }) if holder == "b")
    );
    assert_eq!(known.version(), version);
}

// Reported against FlowWarden's services for MongoDB and Redis.
#[test]
fn scenario_21_the_same_owner_acquires_again_and_keeps_time_transitions_and_token() {
    let (mut known, mut a) = (seen(&json!({})), own("a"));
    let first = acquires(&mut known, &mut a, 0);
    let before = known.lease.clone().unwrap();
    let second = acquires(&mut known, &mut a, 5000);
    let after = known.lease.clone().unwrap();
    assert_eq!(first.token, second.token);
    assert_eq!(
        (before.acquire_time(), before.transitions()),
        (after.acquire_time(), after.transitions())
    );
    assert!(after.renew_time() > before.renew_time());
}

// Reported against Kubernetes (#23731).
#[test]
fn scenario_02_a_leader_that_loses_the_lock_and_gets_it_back_has_a_higher_token() {
    let (mut known, mut a, mut b) = (seen(&json!({})), own("a"), own("b"));
    let first = acquires(&mut known, &mut a, 0);
    edit(&mut known, 1, |lease| lease.spec = Spec::default());
    ask(&mut known, &mut b, 2, Operation::Acquire).unwrap();
    ask(&mut known, &mut b, 3, Operation::Release).unwrap();
    assert!(acquires(&mut known, &mut a, 4).token > first.token);
}

#[test]
fn all_ids_of_a_process_share_what_it_has_seen() {
    let known = seen(&json!({"holderIdentity": "a", "leaseDurationSeconds": 15}));
    for id in ["b", "c", "d"] {
        assert!(takes(&known, id, 15_000), "{id} must not wait for another TTL");
    }
}

#[test]
fn a_renewal_restarts_the_wait_and_an_edit_does_not() {
    let mut known = seen(&json!({"holderIdentity": "a", "renewTime": "1", "leaseDurationSeconds": 10}));
    edit(&mut known, 5000, |lease| {
        lease
            .metadata
            .annotations
            .others
            .insert("team".into(), json!("blue"));
    });
    assert!(takes(&known, "b", 10_000));
    edit(&mut known, 6000, |lease| {
        lease.spec.renew_time = Some("2".into());
    });
    assert!(!takes(&known, "b", 15_999));
    assert!(takes(&known, "b", 16_000));
}

#[test]
fn people_can_shorten_a_duration_that_is_far_too_long() {
    let mut known = seen(&json!({"holderIdentity": "nobody", "leaseDurationSeconds": i32::MAX}));
    edit(&mut known, 5000, shorten);
    assert!(!takes(&known, "b", 5999));
    assert!(takes(&known, "b", 6000));
}

#[test]
fn contenders_wait_for_the_ttl_that_the_holder_wrote_even_if_somebody_shortens_it() {
    for strip in [false, true] {
        let (mut known, _) = led();
        for edits in 1..4 {
            edit(&mut known, edits, |lease| {
                shorten(lease);
                if strip {
                    lease.metadata.annotations = Annotations::default();
                }
            });
        }
        assert!(!takes(&known, "b", 14_999), "annotations removed: {strip}");
        assert!(takes(&known, "b", 15_000), "annotations removed: {strip}");
    }
}

#[test]
fn contenders_wait_for_the_holder_of_a_deleted_lease_even_if_its_lock_seems_expired() {
    let (mut known, a) = led();
    // The holder may have renewed unseen.
    assert!(known.learn_missing(now(20_000), known.version()));
    assert!(!takes(&known, "b", 34_999));
    assert!(takes(&known, "b", 35_000));
    assert!(takes(&known, "a", 20_000), "the holder need not wait for itself");
    known.stopped(&a.id);
    assert!(takes(&known, "b", 20_000), "the holder has stopped");
}

#[test]
fn after_a_second_deletion_the_holder_of_the_first_lease_still_counts() {
    let ((mut known, _), mut b) = (led(), own("b"));
    let mut other = lease(
        &json!({}),
        &json!({"holderIdentity": "b", "leaseDurationSeconds": 1}),
    );
    other.metadata.uid = Some("u2".into());
    other.metadata.resource_version = Some("20".into());
    known.learn(now(0), wall(0), other).unwrap();
    assert!(known.learn_missing(now(1), 20));
    assert!(!takes(&known, "c", 14_999));
    b.forget_grant();
    assert!(!takes(&known, "b", 14_999), "the first holder may still act");
}

#[test]
fn deleting_a_lease_helps_against_a_wrong_duration() {
    let mut known = seen(&json!({"holderIdentity": "nobody", "leaseDurationSeconds": i32::MAX}));
    assert!(known.learn_missing(now(0), 7));
    assert!(takes(&known, "b", 15_000));
}

#[test]
fn old_versions_are_ignored() {
    let mut known = seen(&json!({"holderIdentity": "a"}));
    let mut old = lease(&json!({}), &json!({}));
    old.metadata.resource_version = Some("6".into());
    assert!(!known.learn(now(0), wall(0), old).unwrap());
    assert!(
        !known.learn_missing(now(0), 6),
        "the question was sent before version 7 was known"
    );
    assert!(!takes(&known, "b", 0));
}

#[test]
fn a_contender_is_woken_when_its_answer_may_change_and_not_for_renewals() {
    let (mut known, a) = led();
    let (a, b) = (a.id.clone(), own("b").id);
    assert_eq!(known.recheck_at(&a, true), Moment::NEVER);
    assert_eq!(known.recheck_at(&b, false), now(15_000));
    let mut shortened = known.clone();
    edit(&mut shortened, 0, shorten);
    assert_eq!(
        shortened.recheck_at(&a, true),
        Moment::ORIGIN,
        "its renewal puts the duration back"
    );
    edit(&mut known, 0, |lease| {
        lease.spec.holder_identity = None;
    });
    assert_eq!(known.recheck_at(&a, true), Moment::ORIGIN);
    known.mark_stale();
    assert_eq!(known.recheck_at(&b, false), Moment::ORIGIN);
}

#[test]
fn a_lease_of_another_stream_or_with_an_unusable_token_says_what_to_do() {
    for (annotation, says) in [
        (
            json!({"leasewarden.dev/stream": "payments"}),
            "already locks stream \"payments\"",
        ),
        (
            json!({"leasewarden.dev/fencing-token": "x"}),
            "Set it to the highest token",
        ),
    ] {
        let known = knowing(lease(&annotation, &json!({})));
        let Step::Done(Err(LockError::ActionRequired(text))) =
            known.decide(now(0), wall(0), &own("a"), Operation::Acquire, true)
        else {
            panic!("it was taken");
        };
        assert!(text.contains(says), "{text}");
    }
}

#[test]
fn contenders_wait_for_a_whole_second_if_the_ttl_is_shorter() {
    let annotations = json!({
        "leasewarden.dev/ttl-ms": "900",
        "leasewarden.dev/term": r#"{"id":"t","holder":"a","transitions":0}"#,
    });
    let spec = json!({"holderIdentity": "a", "leaseDurationSeconds": 1});
    let known = knowing(lease(&annotations, &spec));
    assert!(takes(&known, "b", 1000));
    assert!(!takes(&known, "b", 999));
}

#[test]
fn server_time_and_a_deletion_count_the_ttl_that_the_holder_wrote_too() {
    let (mut known, _) = led();
    let mut stripped = known.lease.clone().unwrap();
    shorten(&mut stripped);
    stripped.metadata.annotations = Annotations::default();
    stripped.metadata.resource_version = Some("9".into());
    stripped.metadata.written = Some(wall(0));
    stripped.date = Some(wall(9000));
    known.learn(now(9000), wall(9000), stripped).unwrap();
    assert!(!takes(&known, "b", 14_999), "the lock has not expired");
    assert!(known.learn_missing(now(9000), 9));
    assert!(
        !takes(&known, "b", 23_999),
        "the holder may have renewed just before the deletion"
    );
    assert!(takes(&known, "b", 24_000));
}

#[test]
fn a_dead_holder_is_replaced_at_once_even_if_its_last_renewal_was_missed() {
    let mut known = seen(&json!({"holderIdentity": "a"}));
    let spec =
        json!({"holderIdentity": "a", "renewTime": "2023-11-14T22:13:25Z", "leaseDurationSeconds": 15});
    let mut last = lease(&json!({}), &spec);
    let hour = 3_600_000;
    last.metadata.resource_version = Some("8".into());
    last.metadata.written = Some(wall(5000));
    last.date = Some(wall(hour));
    known.learn(now(hour), wall(hour), last).unwrap();
    assert!(takes(&known, "b", hour));
}

// The time since the machine started must not matter. In some sandboxes, that is the start of the process.
#[test]
fn a_machine_that_has_just_started_takes_an_expired_lock_at_once() {
    let spec =
        json!({"holderIdentity": "a", "renewTime": "2023-11-14T22:13:20Z", "leaseDurationSeconds": 43200});
    let (mut known, just_started) = (known(), Moment::from_origin(Duration::from_secs(1)));
    let mut lease = lease(&json!({}), &spec);
    let later = wall(2 * 86_400_000);
    lease.metadata.written = Some(wall(0));
    lease.date = Some(later);
    known.learn(just_started, later, lease).unwrap();
    let step = known.decide(just_started, later, &own("b"), Operation::Acquire, true);
    assert!(matches!(step, Step::Write(_)), "{step:?}");
}

#[test]
fn correcting_a_clock_does_not_end_the_lock_of_a_holder_that_was_seen_to_renew() {
    let mut known = known();
    // The API server and the holder run on a machine whose clock is a minute behind. It is corrected before the last reply.
    for (version, renewed, now_is, behind) in [
        ("7", 0, 1000, 60),
        ("8", 13_000, 13_000, 60),
        ("8", 13_000, 22_000, 0),
    ] {
        let minute = Duration::from_secs(60);
        let spec = json!({"holderIdentity": "a", "leaseDurationSeconds": 15});
        let mut lease = lease(&json!({}), &spec);
        lease.metadata.resource_version = Some(version.into());
        lease.spec.renew_time = time::micro_time(wall(renewed) - minute);
        lease.metadata.written = Some(wall(renewed) - minute);
        lease.date = Some(wall(now_is) - Duration::from_secs(behind));
        known.learn(now(now_is), wall(now_is), lease).unwrap();
    }
    assert!(!takes(&known, "b", 22_000));
    assert!(takes(&known, "b", 28_000));
}

#[test]
fn a_grant_whose_caller_has_crashed_is_forgotten_after_the_lock_expired() {
    let (known, a) = led();
    let version = known.version();
    assert!(!a.is_forgettable(now(15_000), version) && !known.is_forgettable(now(15_000)));
    assert!(a.is_forgettable(now(30_000), version) && known.is_forgettable(now(30_000)));
}

#[test]
fn a_short_lock_is_forgotten_only_once_a_reply_proves_its_expiry() {
    let (mut before, mut a) = (seen(&json!({})), own("a"));
    a.ttl = Ttl::from_secs(2).unwrap();
    acquires(&mut before, &mut a, 0);
    let millis = (0..60_000)
        .find(|&millis| before.is_forgettable(now(millis)))
        .unwrap();

    let mut reply = before.lease.unwrap();
    reply.metadata.written = Some(wall(0));
    reply.date = Some(wall(millis - 999));
    let mut after = known();
    after.learn(now(millis), wall(millis), reply).unwrap();
    let answer = ask(&mut after, &mut own("a"), millis, Operation::Renew);
    assert!(
        matches!(answer, Err(LockError::NotHeld(NotHeld::Expired))),
        "{answer:?}"
    );
}

#[test]
fn an_expired_lock_is_not_held_by_the_instance_that_renews_it() {
    let (mut known, _) = led();
    // A TTL after its grant has ended, the process forgets an instance.
    let mut forgotten = InstanceState::new(InstanceId::new("a").unwrap(), "new".to_owned());
    let answer = ask(&mut known, &mut forgotten, 30_000, Operation::Renew);
    assert!(
        matches!(answer, Err(LockError::NotHeld(NotHeld::Expired))),
        "{answer:?}"
    );
}
