use serde_json::json;

use super::*;
use crate::lease::protocol::{
    known::{
        Known, Step,
        tests::{knowing, now, own, seen, wall},
    },
    read::tests::lease,
};
use crate::lock::Operation;

fn write(known: &Known, own: &InstanceState, operation: Operation) -> Write {
    match known.decide(now(0), wall(0), own, operation, true) {
        Step::Write(write) => *write,
        other => panic!("{other:?}"),
    }
}

/// The Lease after `write` was applied, as a process knows it.
fn applied(write: &Write) -> Known {
    let mut lease = write.body.clone();
    lease.metadata.resource_version = Some("8".into());
    knowing(lease)
}

#[test]
fn the_time_of_a_run_that_0_1_6_has_finished_is_carried_on() {
    let work = json!({"outcome": "finished", "finished": 1});
    let term = json!({"id": "w", "holder": "old", "transitions": 1, "released": true, "work": work});
    let spec =
        json!({"holderIdentity": "", "leaseTransitions": 1, "renewTime": "1970-01-01T00:01:40.500000Z"});
    let found = lease(&json!({"leasewarden.dev/term": term.to_string()}), &spec);
    assert_eq!(found.finished_at(), Some(100));
    let mut own = own("new");
    own.report = Some(crate::lock::WorkReport::default());
    assert_eq!(
        write(&knowing(found), &own, Operation::Acquire)
            .body
            .finished_at(),
        Some(100)
    );
}

#[test]
fn an_acquisition_keeps_the_fields_of_others() {
    let mut found = lease(
        &json!({"team": "payments"}),
        &json!({"leaseTransitions": 4, "strategy": "X", "preferredHolder": "c"}),
    );
    found.metadata.labels.others.insert("l".to_owned(), json!("1"));
    let known = knowing(found);
    let mut own = own("host:app:1");
    own.ttl = Ttl::new(Duration::from_millis(1500)).unwrap();
    let write = write(&known, &own, Operation::Acquire);
    let body = &write.body;
    assert_eq!(body.holder(), "host:app:1");
    assert_eq!(
        (body.transitions(), body.duration()),
        (5, Some(Duration::from_secs(2)))
    );
    assert_eq!(body.shown_ttl(), Some(Duration::from_millis(1500)));
    assert_eq!(body.shown_token(), FencingToken::new(7));
    assert!(write.body.is_labelled());
    let json = serde_json::to_value(&write.body).unwrap();
    assert_eq!(json["metadata"]["annotations"]["team"], "payments");
    assert_eq!(json["metadata"]["labels"]["l"], "1");
    assert_eq!(
        (&json["spec"]["strategy"], &json["spec"]["preferredHolder"]),
        (&json!("X"), &json!("c"))
    );
    assert_eq!(
        (&json["metadata"]["uid"], &json["metadata"]["resourceVersion"]),
        (&json!("u1"), &json!("7"))
    );
}

#[test]
fn a_release_keeps_the_token_and_differs_from_a_wiped_holder() {
    let mut own = own("a");
    let acquired = write(&seen(&json!({})), &own, Operation::Acquire);
    own.sending(Box::new(acquired.clone()));
    own.begin(Operation::Release, None);
    let released = write(&applied(&acquired), &own, Operation::Release).body;
    assert_eq!(released.holder_who_may_act(), None);
    assert_eq!(released.token(), acquired.body.token());
    assert_eq!(released.shown_ttl(), Some(own.ttl.as_duration()));
}

/// kube-leader-election 0.43 and 0.44 fail on a Lease that lacks one of these four fields.
#[test]
fn each_free_lease_has_the_fields_that_other_libraries_need() {
    let mut in_container = own("a");
    in_container.container = Some("mark".into());
    let held = write(&seen(&json!({})), &in_container, Operation::Acquire).body;
    let foreign = lease(&json!({}), &json!({"holderIdentity": "a"}));
    let stream = StreamName::new("orders").unwrap();
    let crashed = release_after_crash(&held, "mark", Some("OOMKilled"), wall(1000)).unwrap();
    for (what, lease, transitions) in [
        ("new", free("orders", "shop", &stream, wall(1000)), 0),
        ("released", release(&held, wall(1000), &in_container).body, 1),
        ("crashed", crashed, 1),
        (
            "of another tool",
            release(&foreign, wall(1000), &own("a")).body,
            0,
        ),
    ] {
        let mut spec = serde_json::to_value(&lease.spec).unwrap();
        spec.as_object_mut().unwrap().remove("acquireTime");
        let expected = json!({
            "holderIdentity": "", "leaseDurationSeconds": 1, "leaseTransitions": transitions,
            "renewTime": time::micro_time(wall(1000)),
        });
        assert_eq!(spec, expected, "{what}");
        assert_eq!(lease.holder_who_may_act(), None, "{what}");
    }
}

#[test]
fn tokens_rise_above_versions_and_stored_tokens() {
    for (stored, token) in [("3", 7), ("7", 8), ("1000", 1001)] {
        let annotations = json!({"leasewarden.dev/fencing-token": stored});
        let known = knowing(lease(&annotations, &json!({})));
        let write = write(&known, &own("a"), Operation::Acquire);
        assert_eq!(write.body.shown_token(), FencingToken::new(token));
    }
}

#[test]
fn a_renewal_keeps_a_token_that_was_raised_by_hand() {
    let mut own = own("a");
    let mut acquired = write(&seen(&json!({})), &own, Operation::Acquire);
    own.end(&Ok(acquired.grant.clone()));
    acquired.body.metadata.annotations.fencing_token = Some("1000".into());
    let renewal = write(&applied(&acquired), &own, Operation::Renew);
    assert_eq!(renewal.body.shown_token(), FencingToken::new(1000));
    assert_eq!(renewal.grant.unwrap().token, FencingToken::new(7));
}

#[test]
fn transitions_never_exceed_what_the_server_stores() {
    let write = write(
        &seen(&json!({"leaseTransitions": i32::MAX})),
        &own("a"),
        Operation::Acquire,
    );
    assert_eq!(write.body.transitions(), i64::from(i32::MAX));
}

#[test]
fn a_renew_time_is_later_than_the_ones_before() {
    let at = |time: &str| format!("2026-01-01T{time}Z");
    let wall = time::parse(&at("00:00:05.5")).unwrap();
    for (stored, sent, step, next) in [
        ("00:00:04.9", None, SECOND, "00:00:05.500000"),
        ("00:00:05.1", None, SECOND, "00:00:06.100000"),
        ("00:00:05.1", None, MICROSECOND, "00:00:05.500000"),
        ("00:00:05.5", None, MICROSECOND, "00:00:05.500001"),
        // Another clock is an hour ahead.
        ("01:00:00", None, SECOND, "01:00:01.000000"),
        // One that was sent, and never answered.
        ("00:00:01", Some("00:00:05.5"), SECOND, "00:00:06.500000"),
        ("00:00:07", Some("00:00:05.5"), SECOND, "00:00:08.000000"),
    ] {
        let found = next_renew_time(wall, [Some(&at(stored)), sent.map(at).as_deref()], step);
        assert_eq!(found, at(next), "after {stored} and {sent:?}");
    }
    let after_invalid = next_renew_time(wall, [Some("never"), None], SECOND);
    assert_eq!(after_invalid, at("00:00:05.500000"));
    let last = "9999-12-30T22:00:00.999999Z";
    assert_ne!(next_renew_time(wall, [Some(last), None], SECOND), last);
}
