use std::future::pending;

use tokio::{
    join,
    time::{Instant, sleep},
};

use crate::{
    LockError,
    election::{
        Call, LeaderElectionCoordinator,
        simulation::{Outage, Store, assert_took, secs},
    },
};

#[tokio::test(start_paused = true)]
async fn a_limited_wait_says_held_only_after_a_last_try_and_gives_the_store_its_time() {
    for (wait, outage, took, error) in [
        (0.0, None, 0.0, "held by"),
        (20.0, None, 20.0, "held by"),
        (0.0, Some((0.0, Outage::Fails)), 5.0, "503"),
        (20.0, Some((0.0, Outage::Fails)), 20.0, "503"),
        (1.0, Some((0.0, Outage::Vanishes)), 5.0, "does not respond"),
        // The standby sends nothing meanwhile, and so notices the outage only at its last try.
        (20.0, Some((1.0, Outage::Fails)), 25.0, "503"),
    ] {
        let store = Store::new();
        let _leader = store.elector(3600).lead("orders").await.unwrap();
        let (elector, call) = (store.elector(15), Call::limited(secs(wait), secs(5.0)));
        let began = Instant::now();
        let fault = async {
            let Some((after, outage)) = outage else { return };
            if after > 0.0 {
                sleep(secs(after)).await;
            }
            store.fail(outage, 600.0);
        };
        let ((), answer) = join!(fault, elector.lead_with("orders", call));
        assert!(
            answer.unwrap_err().to_string().contains(error),
            "{wait} {outage:?}"
        );
        assert_took(began, took);
    }
}

/// After a 401, the API server closes the connection, so later requests fail without an answer.
async fn refuse_once(store: &Store) {
    store.fail(Outage::Refuses, 0.001);
    while store.state().next_outage.is_some() {
        sleep(secs(0.001)).await;
    }
    store.fail(Outage::Fails, 3600.0);
}

#[tokio::test(start_paused = true)]
async fn a_limited_wait_and_a_leader_name_a_refusal_among_closed_connections() {
    let store = Store::new();
    let refusal = LockError::ActionRequired("refused".to_owned());
    let leader = store.elector(15).lead("orders").await.unwrap();
    assert_eq!(
        join!(refuse_once(&store), leader.lost()).1.last_error,
        Some(refusal.clone())
    );
    let store = Store::new();
    let (elector, call) = (store.elector(15), Call::limited(secs(2.0), secs(5.0)));
    assert_eq!(
        join!(refuse_once(&store), elector.lead_with("orders", call))
            .1
            .unwrap_err(),
        refusal
    );
}

#[tokio::test(start_paused = true)]
async fn a_refusal_shows_once_it_is_repeated_after_a_ttl_and_stays_until_the_next_answer() {
    let store = Store::new();
    let _leader = store.elector(36_000).lead("orders").await.unwrap();
    let coordinator = LeaderElectionCoordinator::new(store.elector(15));
    coordinator.register_and_start("orders", |_| pending());
    let has_problem_later = async || {
        sleep(secs(100.0)).await;
        coordinator.status("orders").unwrap().problem.is_some()
    };
    for is_repeated in [false, true] {
        refuse_once(&store).await;
        assert_eq!(has_problem_later().await, is_repeated);
    }
    store.fail(Outage::Fails, 0.0);
    assert!(!has_problem_later().await);
}

#[tokio::test(start_paused = true)]
async fn the_end_of_a_wait_names_a_recent_refusal_or_else_the_outage() {
    for (refusal, outage, wait, error) in [
        (Outage::Fails, Outage::Vanishes, 5.0, "503"),
        (Outage::Fails, Outage::Vanishes, 60.0, "does not respond"),
        (Outage::Refuses, Outage::Fails, 5.0, "refused"),
        (Outage::Refuses, Outage::Fails, 60.0, "503"),
    ] {
        let store = Store::new();
        let (elector, call) = (store.elector(15), Call::limited(secs(wait), secs(5.0)));
        store.fail(refusal, 600.0);
        let fault = async {
            sleep(secs(1.0)).await;
            store.fail(outage, 600.0);
        };
        let ((), answer) = join!(fault, elector.lead_with("orders", call));
        let said = answer.unwrap_err().to_string();
        assert!(said.contains(error), "{refusal:?} {outage:?} {wait}: {said}");
    }
}
