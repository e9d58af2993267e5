//! Work that leaves a clone of its leadership behind, as in a `static`.

use std::sync::Mutex;

use super::*;
use crate::{
    election::{
        LeaderElectionCoordinator,
        simulation::{Outage, Store, assert_took, secs},
    },
    lock::Operation,
    support::mutex::lock,
};

type Kept = Arc<Mutex<Vec<Leadership>>>;

async fn leaks(elector: LeaderElector) -> (LeaderElectionCoordinator, Kept) {
    let coordinator = LeaderElectionCoordinator::new(elector);
    let kept = Kept::default();
    let keep = Arc::clone(&kept);
    let work = move |leadership: Leadership| {
        lock(&keep).push(leadership.clone());
        async move { leadership.stop_requested().await }
    };
    coordinator.register_and_start("orders", work);
    coordinator.becomes("orders", Role::Leader).await;
    (coordinator, kept)
}

fn problem(coordinator: &LeaderElectionCoordinator) -> String {
    let problem = coordinator.status("orders").unwrap().problem;
    problem.map_or_default(|problem| problem.to_string())
}

#[tokio::test(start_paused = true)]
async fn after_a_loss_it_competes_again_after_the_drain_timeout_and_releases_nothing() {
    let store = Store::new();
    let (coordinator, kept) = leaks(store.elector(15).drain_timeout(secs(30.0))).await;
    store.fail(Outage::Fails, 20.0);
    coordinator.becomes("orders", Role::Standby).await;
    let lost = Instant::now();
    coordinator.becomes("orders", Role::Leader).await;
    // The drain begins when the lock has expired for the quickest contender.
    assert_took(lost, 30.0 + 15.0 / 21.0);
    assert_eq!(problem(&coordinator), "");
    let valid: Vec<_> = lock(&kept).iter().map(Leadership::is_valid).collect();
    assert_eq!(valid, [false, true]);
    assert!(!store.has_got(Operation::Release));
}

#[tokio::test(start_paused = true)]
async fn after_a_stall_or_a_failure_it_waits_for_the_clone_and_says_so() {
    for stalls in [true, false] {
        let store = Store::new();
        let watchdog = if stalls { 5.0 } else { 5000.0 };
        let (coordinator, kept) = leaks(store.elector(15).watchdog(secs(watchdog)).unwrap()).await;
        if !stalls {
            lock(&kept)[0].fail("on purpose");
        }
        sleep(secs(600.0)).await;
        assert_eq!(lock(&kept).len(), 1);
        assert!(problem(&coordinator).contains("a clone of its last Leadership"));

        lock(&kept).clear();
        coordinator.becomes("orders", Role::Leader).await;
        assert_eq!(problem(&coordinator), "");
    }
}

#[tokio::test(start_paused = true)]
async fn a_stop_token_is_cancelled_by_each_end_and_cancels_nothing_else() {
    for end in ["release", "drop", "stall"] {
        let elector = Store::new().elector(15).watchdog(secs(5.0)).unwrap();
        let leadership = elector.lead("orders").await.unwrap();
        let token = leadership.stop_token();
        leadership.stop_token().cancel();
        assert!(!token.is_cancelled() && !leadership.is_stop_requested());
        match end {
            "release" => {
                tokio::spawn(leadership.clone().release());
                sleep(secs(0.01)).await;
            }
            "drop" => drop(leadership),
            _ => sleep(secs(5.01)).await,
        }
        assert!(token.is_cancelled(), "{end}");
    }
}
