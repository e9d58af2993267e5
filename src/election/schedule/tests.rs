//! The figures of the docs about outages, slow writes and the rate of writes.

use tokio::time::{sleep, timeout};

use super::*;
use crate::election::simulation::{Fault, Outage, Store, secs, seed_jitter};

/// The default of `leasewarden run`.
fn quarter(ttl: u64) -> Duration {
    Duration::from_secs(ttl) / 4
}

/// Whether more than the grace period is always left. The seeds spread the renewal over its range.
async fn survives(ttl: u64, grace_period: Duration, fault: Fault) -> bool {
    for seed in 0..30 {
        seed_jitter(seed);
        let store = Store::new();
        let elector = store.elector(ttl).grace_period(grace_period);
        let leadership = elector.lead("orders").await.unwrap();
        fault.begin(&store);
        let must_stop = async {
            while leadership.remaining() > grace_period {
                sleep(leadership.remaining().saturating_sub(grace_period)).await;
            }
        };
        if timeout(Duration::from_secs(ttl * 2), must_stop).await.is_ok() {
            return false;
        }
    }
    true
}

#[tokio::test(start_paused = true)]
async fn the_library_survives_what_the_docs_say() {
    for (ttl, fault) in Fault::documented("library") {
        assert!(survives(ttl, Duration::ZERO, fault).await, "TTL {ttl}: {fault:?}");
    }
}

#[tokio::test(start_paused = true)]
async fn run_survives_what_the_docs_say() {
    for (ttl, fault) in Fault::documented("`run`") {
        assert!(survives(ttl, quarter(ttl), fault).await, "TTL {ttl}: {fault:?}");
    }
}

#[tokio::test(start_paused = true)]
async fn a_second_more_than_the_docs_say_is_too_much() {
    for (grace_period, write) in [(Duration::ZERO, 7.0), (quarter(15), 5.5)] {
        assert!(!survives(15, grace_period, Fault::Outage(Outage::Fails, secs(8.0))).await);
        assert!(!survives(15, grace_period, Fault::SlowWrites(secs(write))).await);
    }
}

#[tokio::test(start_paused = true)]
async fn a_failover_of_twelve_seconds_needs_a_ttl_of_thirty() {
    for (ttl, kind) in Outage::ALL.into_iter().flat_map(|kind| [(15, kind), (30, kind)]) {
        for grace_period in [Duration::ZERO, quarter(ttl)] {
            let survived = survives(ttl, grace_period, Fault::Outage(kind, secs(12.0))).await;
            assert_eq!(survived, ttl == 30, "{kind:?}, {grace_period:?}");
        }
    }
}

#[tokio::test(start_paused = true)]
async fn only_a_grace_period_raises_the_rate_of_writes_and_not_above_one_per_second() {
    for (ttl, grace_period, writes) in [
        (15, Duration::ZERO, 197..204),
        (15, quarter(15), 620..640),
        (5, quarter(5), 800..1000),
    ] {
        let store = Store::new();
        let _leadership = store
            .elector(ttl)
            .grace_period(grace_period)
            .lead("orders")
            .await
            .unwrap();
        sleep(secs(1000.0)).await;
        let sent = store.state().requests;
        assert!(writes.contains(&sent), "TTL {ttl}, {grace_period:?}: {sent}");
    }
}
