use serde_json::json;

use super::*;
use crate::lease::protocol::{
    known::tests::{now, wall as at},
    read::tests::lease,
    time,
};

/// A holder with a TTL of 15 s that renewed at the beginning.
fn renewed() -> Lease {
    let spec =
        json!({"holderIdentity": "a", "renewTime": "2023-11-14T22:13:20.5Z", "leaseDurationSeconds": 15});
    let mut lease = lease(&json!({}), &spec);
    lease.metadata.written = Some(at(0));
    lease
}

/// How long after the reply the expiry is proven. `date` and `wall` are the API server's time and ours, in seconds since the renewal.
fn wait(lease: &Lease, date: u64, wall: u64) -> Option<u64> {
    let proven = expiry(
        lease,
        lease.contender_ttl(),
        at(date * 1000),
        now(0),
        at(wall * 1000 + 500),
    )?;
    Some(proven.since(now(0)).as_secs())
}

#[test]
fn an_expiry_is_proven_once_the_clocks_of_the_server_and_the_nodes_agree() {
    let lease = renewed();
    for (date, wall, expected) in [(0, 0, 22), (10, 10, 12), (22, 22, 0), (60, 60, 0)] {
        assert_eq!(wait(&lease, date, wall), Some(expected), "{date} s");
    }
    assert_eq!(
        wait(&lease, 3600, 10),
        Some(12),
        "somebody set the server's clock"
    );
    assert_eq!(wait(&lease, 10, 3600), Some(12), "our clock is wrong");
}

// If a clock that is ahead prevented the proof, a cron job with `--no-wait` might never get its lock again.
#[test]
fn a_holder_whose_clock_was_ahead_delays_the_proof_by_seconds_only() {
    let mut lease = renewed();
    lease.spec.renew_time = time::micro_time(at(10_500));
    assert_eq!(wait(&lease, 20, 20), Some(12));
    assert_eq!(wait(&lease, 32, 32), Some(0));
    lease.spec.renew_time = time::micro_time(at(86_400_000));
    assert_eq!(
        wait(&lease, 22, 22),
        Some(0),
        "the holder's clock was a day ahead"
    );
}

#[test]
fn a_lease_without_its_times_proves_nothing() {
    let mut unknown = renewed();
    let mut never = renewed();
    unknown.metadata.written = None;
    never.spec.renew_time = None;
    for lease in [unknown, never] {
        assert_eq!(wait(&lease, 60, 60), None);
    }
}
