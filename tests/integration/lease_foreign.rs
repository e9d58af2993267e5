//! Leases that other tools wrote may have any content. We do not trust it, and it never causes a panic.

use std::time::{Duration, Instant};

use leasewarden::{LockService, Ttl};
use serde_json::json;

use crate::support::{Namespace, acquire, granted, granted_at_last, refused_by, renew, secs, stream};

#[tokio::test]
async fn a_lease_of_another_stream_is_an_error_and_never_a_shared_lock() {
    let ns = Namespace::new("conflict").await;
    ns.create(
        "orders",
        json!({"leasewarden.dev/stream": "Orders (legacy)"}),
        json!({}),
    )
    .await;
    let before = ns.lease("orders").await;
    let locks = ns.locks();
    let error = acquire(&locks, "orders", "a", secs(15))
        .await
        .unwrap_err()
        .to_string();
    let lease = format!("Lease {}/orders", ns.name());
    assert!(
        error.contains(&lease) && error.contains("Orders (legacy)"),
        "{error}"
    );
    assert!(renew(&locks, "orders", "a", secs(15)).await.is_err());
    assert_eq!(ns.lease("orders").await, before);
}

#[tokio::test]
async fn an_unusable_token_is_an_error_that_says_how_to_repair_it() {
    let ns = Namespace::new("token").await;
    for (n, unusable) in ["18446744073709551615", "9223372036854775807", "-1", "x"]
        .into_iter()
        .enumerate()
    {
        let name = format!("t{n}");
        ns.create(
            &name,
            json!({"leasewarden.dev/fencing-token": unusable}),
            json!({}),
        )
        .await;
        let error = acquire(&ns.locks(), &name, "a", secs(15))
            .await
            .unwrap_err()
            .to_string();
        assert!(
            error.contains(unusable) && error.contains("Set it to the highest token"),
            "{error}"
        );
    }
}

#[tokio::test]
async fn the_next_token_is_higher_than_the_stored_one() {
    let ns = Namespace::new("floor").await;
    ns.create(
        "orders",
        json!({"leasewarden.dev/fencing-token": "1000000000000"}),
        json!({}),
    )
    .await;
    let grant = granted(&ns.locks(), "orders", "a", secs(15)).await;
    assert_eq!(grant.token.unwrap().get(), 1_000_000_000_001);
}

#[tokio::test]
async fn scenario_08_odd_durations_of_foreign_holders_never_overflow_and_never_expire_early() {
    let ns = Namespace::new("durations").await;
    let now = "2026-01-01T00:00:00.000000Z";
    let holders = [
        (
            "forever",
            json!({"holderIdentity": "x", "leaseDurationSeconds": i32::MAX, "renewTime": now}),
        ),
        ("none", json!({"holderIdentity": "x", "renewTime": now})),
        ("bare", json!({"holderIdentity": "x"})),
        (
            "long",
            json!({"holderIdentity": "h".repeat(100_000), "leaseDurationSeconds": 600, "renewTime": now}),
        ),
    ];
    let locks = ns.locks();
    for (name, spec) in holders {
        ns.create(name, json!({}), spec).await;
        let holder = refused_by(&locks, name, "b", secs(600)).await;
        assert!(holder == "x" || holder.len() == 100_000);
        locks.lock_state(&stream(name)).await.unwrap();
        locks
            .record(&stream(name))
            .await
            .unwrap()
            .expect("a holder is named");
    }
}

#[tokio::test]
async fn scenario_23_odd_names_lock_different_leases() {
    let ns = Namespace::new("names").await;
    let locks = ns.locks();
    let long = "x".repeat(300);
    let names = [
        "Orders", "orders", "ORDERS", "a/b", "a:b", "a b", "🦀", "日本", &long, "-", "..",
    ];
    for (n, name) in names.iter().enumerate() {
        granted(&locks, name, &format!("holder-{n}"), secs(600)).await;
    }
    for (n, name) in names.iter().enumerate() {
        let state = locks.lock_state(&stream(name)).await.unwrap().unwrap();
        assert_eq!(state.holder, format!("holder-{n}"), "{name}");
    }
}

#[tokio::test]
async fn annotations_that_do_not_match_the_holder_are_ignored() {
    let ns = Namespace::new("lies").await;
    let term = r#"{"id":"t","holder":"old","transitions":3}"#;
    let annotations = json!({"leasewarden.dev/term": term, "leasewarden.dev/ttl-ms": "1"});
    let spec = json!({"holderIdentity": "client-go", "leaseTransitions": 4, "leaseDurationSeconds": 600,
        "renewTime": "2026-01-01T00:00:00.000000Z"});
    ns.create("orders", annotations, spec).await;
    assert_eq!(
        refused_by(&ns.locks(), "orders", "b", secs(600)).await,
        "client-go"
    );
}

mod long {
    use super::*;

    #[tokio::test]
    async fn scenario_08_odd_durations_of_our_own_are_refused_or_rounded_up() {
        for refused in [Duration::ZERO, Duration::from_secs(1 << 31)] {
            let error = Ttl::new(refused).unwrap_err();
            assert!(error.to_string().contains("TTL"), "{error}");
        }
        let ns = Namespace::new("fractions").await;
        let (a, b) = (ns.locks(), ns.locks());
        for (name, millis, stored) in [("short", 900, 1), ("half", 1500, 2)] {
            let (ttl, begun) = (Ttl::new(Duration::from_millis(millis)).unwrap(), Instant::now());
            granted(&a, name, "a", ttl).await;
            assert_eq!(ns.lease(name).await["spec"]["leaseDurationSeconds"], stored);
            granted_at_last(&b, name, "b", ttl).await;
            let after = begun.elapsed();
            assert!(after >= ttl.as_duration(), "{name}: taken after {after:?}");
        }
    }
}
