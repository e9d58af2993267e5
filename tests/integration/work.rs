//! The reports of a Rust leader reach the Lease, and the watchdog replaces one whose work hangs.

use std::{
    future::pending,
    sync::{Barrier, mpsc},
    thread,
    time::Duration,
};

use leasewarden::{
    LeaderElector, Leadership, LeaseLockService,
    election::{DeploymentMode, LeaderElectionCoordinator, Role, TokenChecker, WorkEnd},
    lock::ManualClock,
};
use leasewarden_faultproxy::{Fault, Match};
use leasewarden_harness::{happens_within, within};
use serde_json::{Value, json};
use tokio::sync::Notify;

use crate::support::{LIMIT, Namespace, Replica, STEADY_TTL, eventually, stream};

const TERM: &str = "leasewarden.dev/term";
const MINUTE: Duration = Duration::from_secs(60);

async fn term(ns: &Namespace) -> Value {
    let lease = ns.lease_if_any("orders").await.unwrap_or_default();
    let text = lease["metadata"]["annotations"][TERM].as_str();
    serde_json::from_str(text.unwrap_or("null")).unwrap()
}

fn watched(ns: &Namespace, ttl: u64) -> LeaderElector {
    let replica = Replica::new(ns.locks(), "a", ttl);
    replica.elector.watchdog(Duration::from_secs(2)).unwrap()
}

/// An elector with a TTL of an hour and a watchdog of 30 minutes, for work that must not stall before the test advances the clock.
fn watched_by_hand(ns: &Namespace, config: kube::Config) -> (LeaderElector, ManualClock) {
    let clock = ManualClock::new();
    let locks = LeaseLockService::builder(config)
        .namespace(ns.name())
        .clock(clock.clone());
    let replica = Replica::new(locks.build().unwrap(), "a", 3600);
    (replica.elector.watchdog(30 * MINUTE).unwrap(), clock)
}

fn coordinate<F>(elector: LeaderElector, work: fn(Leadership) -> F) -> LeaderElectionCoordinator
where
    F: Future<Output = ()> + Send + 'static,
{
    let coordinator = LeaderElectionCoordinator::new(elector);
    coordinator
        .register("orders", DeploymentMode::SingleLeader, work)
        .unwrap();
    coordinator.start_all().unwrap();
    coordinator
}

#[tokio::test]
async fn panics_of_two_replicas_are_counted_without_their_text() {
    let ns = Namespace::new("panics").await;
    let replicas = ["a", "b"].map(|name| {
        let elector = Replica::new(ns.locks(), name, STEADY_TTL).elector;
        coordinate(elector, |_| async { panic!("the card of kim") })
    });
    let work = eventually("the fourth failure", async || {
        let work = term(&ns).await["work"].take();
        (work["failures"].as_u64() >= Some(4)).then_some(work)
    })
    .await;
    assert_eq!(work["failure"], "panicked");
    for replica in replicas {
        replica.shutdown(LIMIT).await.unwrap();
    }
}

#[tokio::test]
async fn a_future_that_never_wakes_is_replaced_without_a_wait_for_the_ttl() {
    let ns = Namespace::new("never-wakes").await;
    let _hangs = coordinate(watched(&ns, 3600), |_| pending());
    eventually("it leads", async || !term(&ns).await.is_null()).await;
    let _standby = Replica::new(ns.locks(), "b", 3600).leads().await;
    assert_eq!(term(&ns).await["work"]["failure"], "stalled: no progress for 2s");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 3)]
async fn a_coordinator_whose_work_blocks_no_longer_says_that_it_leads() {
    static BEGUN: Notify = Notify::const_new();
    static WAKE: Barrier = Barrier::new(2);
    let ns = Namespace::new("blocked-role").await;
    let (elector, clock) = watched_by_hand(&ns, ns.config.clone());
    let coordinator = coordinate(elector, |_| async {
        BEGUN.notify_one();
        tokio::task::block_in_place(|| WAKE.wait());
    });
    within("the work begins", BEGUN.notified()).await;
    clock.advance(30 * MINUTE);
    let has_stalled = happens_within(LIMIT, async || {
        let status = coordinator.status("orders").unwrap();
        status.role == Role::Standby
            && matches!(status.last_end, Some(WorkEnd::Lost(lost)) if lost.is_stall())
    })
    .await;
    let is_held = ns.is_held("orders").await;
    drop(coordinator);
    WAKE.wait();
    assert!(has_stalled && is_held);
}

#[tokio::test]
async fn a_stall_is_reported_although_the_renewal_before_it_has_no_reply() {
    let ns = Namespace::new("stall-unconfirmed").await;
    let proxy = ns.proxy();
    let (elector, clock) = watched_by_hand(&ns, proxy.kube_config(&ns.config));
    let leadership = elector.lead("orders").await.unwrap();
    let renewed = async || ns.lease("orders").await["spec"]["renewTime"].take();
    let before = renewed().await;
    let held = proxy.rule(Match::put(ns.path("orders")).nth(1), Fault::HoldReply);
    clock.advance(25 * MINUTE);
    eventually("a renewal is applied", async || {
        held.fired() == 1 && renewed().await != before
    })
    .await;
    clock.advance(5 * MINUTE);
    assert!(within("it stalls", leadership.lost()).await.is_stall());
    eventually("the Lease says so", async || {
        term(&ns).await["work"]["outcome"] == "stalled"
    })
    .await;
}

#[tokio::test]
async fn a_failure_outlasts_a_pause_and_ends_with_a_finished_run() {
    let ns = Namespace::new("job-fails").await;
    let elector = Replica::new(ns.locks(), "a", 3600).elector;
    let job = elector.try_lead("orders").await.unwrap();
    job.fail(format!("\u{1b}[2J{}", "é".repeat(1 << 19)));
    job.release().await;
    let failed = term(&ns).await["work"].take();
    let message = failed["failure"].as_str().unwrap();
    assert!(
        message.len() <= 256 && message.starts_with("\\u001b[2Jé"),
        "{message}"
    );

    elector.pause("orders", "repair", None, LIMIT).await.unwrap();
    assert!(elector.resume("orders").await.unwrap());
    let job = elector.try_lead("orders").await.unwrap();
    assert_eq!(
        term(&ns).await["work"],
        json!({"failures": 1, "failure": message})
    );
    job.release().await;
    let work = term(&ns).await["work"].take();
    assert_eq!(
        work,
        json!({"outcome": "finished", "finished": 1, "finished_at": work["finished_at"]})
    );
}

#[tokio::test]
async fn an_unreadable_report_leaves_the_rest_of_the_term_valid() {
    let ns = Namespace::new("unreadable").await;
    // Only the term says that this holder may still act, because another tool has removed it from the spec.
    let term = json!({"id": "x", "holder": "a_1", "transitions": 1, "work": {"failures": "many"}});
    let spec = json!({"leaseTransitions": 1, "leaseDurationSeconds": 3600});
    ns.create("orders", json!({TERM: term.to_string()}), spec).await;
    let refused = Replica::new(ns.locks(), "b", 3600)
        .elector
        .try_lead("orders")
        .await;
    assert!(refused.unwrap_err().to_string().contains("a_1"));
}

mod long {
    use super::*;

    #[tokio::test]
    async fn a_blocked_thread_keeps_its_lock_until_that_expires_and_is_fenced_when_it_wakes() {
        let ns = Namespace::new("blocked").await;
        let leadership = watched(&ns, STEADY_TTL).lead("orders").await.unwrap();
        let (wake, woken) = mpsc::channel::<TokenChecker>();
        let blocked = thread::spawn(move || {
            let database = woken.recv().unwrap();
            assert!(!leadership.is_valid());
            database.check(leadership.stream(), leadership.token().unwrap())
        });
        let stalled = eventually("the stall is reported", async || {
            Some(term(&ns).await).filter(|term| term["work"]["outcome"] == "stalled")
        })
        .await;
        assert_eq!(stalled["released"], Value::Null);
        let lease = ns.lease("orders").await;
        assert_eq!(lease["spec"]["leaseDurationSeconds"], STEADY_TTL);

        let standby = Replica::new(ns.locks(), "b", 3600).leads().await;
        let work = json!({"failures": 1, "failure": "stalled: no progress for 2s"});
        assert_eq!(term(&ns).await["work"], work);
        let database = TokenChecker::default();
        database
            .check(&stream("orders"), standby.token().unwrap())
            .unwrap();
        wake.send(database).unwrap();
        assert!(blocked.join().unwrap().is_err());
    }
}
