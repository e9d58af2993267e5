//! `leasewarden release`.

use std::time::{Duration, SystemTime};

use serde_json::json;

use super::*;

const RELEASE: [&str; 3] = ["release", "orders", "--yes"];

#[tokio::test]
async fn the_lock_of_a_silent_leader_is_freed_and_the_next_token_is_higher() {
    let place = Place::new("release").await;
    let locks = place.ns.locks();
    let old = granted(&locks, "orders", "gone", secs(6)).await;
    let printed = place.run(&RELEASE).await;
    assert_eq!(
        (printed.code(), printed.stdout.as_str()),
        (Some(0), "released the lock of gone\n"),
        "{printed:?}"
    );
    assert!(
        printed
            .stderr
            .contains("gone has not renewed the lock for 3s, but it may still be running"),
        "{printed:?}"
    );
    assert!(place.ns.is_free("orders").await);
    // The former leader learns that it has lost the lock.
    let lost = renew(&locks, "orders", "gone", secs(3600)).await.unwrap_err();
    assert!(lost.is_definite(), "{lost}");
    let new = granted(&locks, "orders", "new", secs(600)).await;
    assert!(new.token > old.token);

    release(&locks, "orders", "new").await;
    let printed = place.run(&RELEASE).await;
    assert_eq!(
        (printed.code(), printed.stdout.as_str()),
        (Some(0), "nothing to release: nobody holds the lock\n")
    );
}

#[tokio::test]
async fn a_leader_that_renews_keeps_its_lock() {
    let place = Place::new("release-alive").await;
    let (locks, ttl) = (place.ns.locks(), secs(3600));
    let grant = granted(&locks, "orders", "alive", ttl).await;
    let mut release = place.start(&RELEASE);
    release.logs("whether alive still renews").await;
    // The check must outlast the longest interval between renewals, which is 11/30 of the TTL.
    let log = release.stderr();
    let (_, rest) = log.split_once("checking for ").unwrap();
    let seconds: u64 = rest.split_once('s').unwrap().0.parse().unwrap();
    assert!(seconds > 3600 * 11 / 30, "{log}");

    renew(&locks, "orders", "alive", ttl).await.unwrap();
    assert_eq!(release.code().await, Some(1));
    assert_eq!(release.stdout(), "");
    release
        .logs("still renews the lock, so it was not released")
        .await;
    let kept = renew(&locks, "orders", "alive", ttl).await.unwrap();
    assert_eq!(kept.token, grant.token);
}

#[tokio::test]
async fn a_renewal_in_the_last_moment_wins() {
    let place = Place::new("release-race").await;
    granted(&place.ns.locks(), "orders", "slow", secs(4)).await;
    let held = place.proxy.rule(Match::put("/leases/orders"), Fault::Hold);
    let mut release = place.start(&RELEASE);
    held.wait_fired(1, LIMIT).await.unwrap();
    let now = jiff::Timestamp::try_from(SystemTime::now() + Duration::from_secs(1)).unwrap();
    place
        .ns
        .patch("orders", json!({"spec": {"renewTime": format!("{now:.6}")}}))
        .await;
    held.release();
    assert_eq!(release.code().await, Some(1));
    assert!(!place.ns.is_free("orders").await);
}

#[tokio::test]
async fn without_a_terminal_the_option_yes_is_required() {
    let place = Place::new("release-ask").await;
    granted(&place.ns.locks(), "orders", "gone", secs(3600)).await;
    let printed = place.run(&["release", "orders"]).await;
    assert_eq!(printed.code(), Some(1));
    assert!(printed.stderr.contains("add --yes"), "{printed:?}");
    assert!(!place.ns.is_free("orders").await);
}

mod long {
    use super::*;

    /// kubert renews a Lease of 30 s after 29 s, so its healthy leader would pass the check.
    #[tokio::test]
    async fn the_leader_of_another_tool_needs_force_until_its_lock_has_expired() {
        let place = Place::new("release-foreign").await;
        let now = format!("{:.6}", jiff::Timestamp::now());
        let spec = json!({
            "holderIdentity": "kubert", "leaseDurationSeconds": 3600, "leaseTransitions": 7, "acquireTime": now, "renewTime": now,
        });
        place.ns.create("orders", json!({}), spec.clone()).await;
        // This Lease has our labels and annotations, because we have led before.
        granted(&place.ns.locks(), "shared", "ours", secs(3600)).await;
        place.ns.patch("shared", json!({"spec": spec})).await;
        for stream in ["orders", "shared"] {
            let printed = place.run(&["release", stream, "--yes"]).await;
            printed.assert(1, "kubert belongs to another tool");
            assert_eq!(place.ns.lease(stream).await["spec"]["holderIdentity"], "kubert");
        }
        let forced = place.run(&["release", "shared", "--yes", "--force"]).await;
        forced.assert(0, "released the lock of kubert");

        place
            .ns
            .patch("orders", json!({"spec": {"leaseDurationSeconds": 1}}))
            .await;
        place.run(&["wait", "orders", "--for=free"]).await.success();
        place.run(&RELEASE).await.assert(0, "released the lock of kubert");
    }
}
