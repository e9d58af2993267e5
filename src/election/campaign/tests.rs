use std::{
    future::pending,
    sync::atomic::{AtomicU32, Ordering::Relaxed},
};

use tokio::{
    runtime::Builder,
    task::JoinHandle,
    time::{Instant, sleep, timeout},
};

use super::*;
use crate::{
    LockService, StreamName, Ttl,
    election::simulation::{Outage, Store, assert_took, secs, seeded_locks},
    lock::{InMemoryLockService, Outcome},
};

const LIMIT: Duration = Duration::from_secs(600);
/// The safety margin in seconds, at the default TTL: 2/21 of 15 s.
const MARGIN: f64 = 1.428;

fn elector(locks: &InMemoryLockService, name: &str) -> LeaderElector {
    LeaderElector::new(locks.peer()).name(name).unwrap()
}

async fn leads(election: &Election) {
    let item = timeout(LIMIT, election.elected().next()).await;
    assert_eq!(item, Ok(Some(())));
}

/// The locks, a leader, and its standby.
async fn pair(leader: impl Fn(LeaderElector) -> LeaderElector) -> (InMemoryLockService, Election, Election) {
    let locks = seeded_locks();
    let a = leader(elector(&locks, "a")).campaign("orders").unwrap();
    leads(&a).await;
    let b = elector(&locks, "b").campaign("orders").unwrap();
    sleep(secs(2.0)).await;
    (locks, a, b)
}

async fn running<T: Send + 'static>(
    election: &Election,
    work: impl Future<Output = T> + Send + 'static,
) -> JoinHandle<Option<T>> {
    let task = tokio::spawn(election.if_leader(|| work));
    tokio::task::yield_now().await;
    task
}

fn resigning(election: &Election, limit: f64) -> JoinHandle<Result<(), Unfinished>> {
    let election = election.clone();
    tokio::spawn(async move { election.resign(secs(limit)).await })
}

#[tokio::test(start_paused = true)]
async fn only_the_leader_runs_work_and_both_know_who_that_is() {
    let (_locks, a, b) = pair(|elector| elector).await;
    assert_eq!(
        (
            a.if_leader(|| async { 1 }).await,
            b.if_leader(|| async { 2 }).await
        ),
        (Some(1), None)
    );
    assert_eq!((a.is_leader(), b.is_leader()), (true, false));
    assert!(a.leadership().unwrap().token().is_some() && b.leadership().is_none());
    assert_eq!(*a.leader().borrow(), Leader::ThisProcess);
    assert_eq!(*b.leader().borrow(), Leader::Other("a".to_owned()));
    assert!([&a, &b].iter().all(|election| election.is_ready()));
    assert!(matches!(
        LeaderElector::new(seeded_locks()).campaign(""),
        Err(CoordinatorError::Invalid(_))
    ));
}

#[tokio::test(start_paused = true)]
async fn a_leader_that_is_cut_off_stops_in_each_way_and_leads_again() {
    for outage in Outage::ALL {
        let store = Store::new();
        let election = store.elector(15).campaign("orders").unwrap();
        let mut elected = election.elected();
        elected.next().await.unwrap();
        let began = Instant::now();
        let leadership = election.leadership().unwrap();
        let token = leadership.stop_token();
        let first = leadership.token();
        let work = running(&election, async move { leadership.stop_requested().await }).await;

        store.fail(outage, 40.0);
        token.cancelled().await;
        assert_took(began, 15.0 - MARGIN - 0.01);
        assert!(!election.is_leader() && election.leadership().is_none());
        assert_eq!(work.await.unwrap(), None, "lost work takes no further step");
        sleep(secs(1.0)).await;
        assert_eq!(*election.leader().borrow(), Leader::Unknown);

        if matches!(outage, Outage::Vanishes) {
            continue; // A real store gives up on a request. This one never does.
        }
        timeout(LIMIT, elected.next()).await.unwrap().unwrap();
        assert!(election.is_leader() && election.leadership().unwrap().token() > first);
        assert!(timeout(LIMIT, elected.next()).await.is_err(), "one item each");
    }
}

#[tokio::test(start_paused = true)]
async fn resign_starts_nothing_new_and_hands_over_when_the_running_work_is_done() {
    let (_locks, a, b) = pair(|elector| elector).await;
    let began = Instant::now();
    let inner = a.clone();
    let mut elected = a.elected();
    let work = running(&a, async move {
        sleep(secs(3.0)).await;
        inner.leadership().and_then(|leadership| leadership.token())
    })
    .await;
    assert!(a.resign(secs(25.0)).now_or_never().is_none());
    assert!(!a.is_leader() && !a.is_ready() && a.leadership().is_none());
    assert_eq!(
        (a.if_leader(|| async {}).await, elected.next().await),
        (None, None)
    );

    leads(&b).await;
    assert_took(began, 3.0);
    assert!(work.await.unwrap().unwrap().is_some(), "it had its token");
    assert_eq!(a.resign(secs(1.0)).await, Ok(()));
}

#[tokio::test(start_paused = true)]
async fn work_that_does_not_end_is_dropped_after_the_drain_timeout_or_before_the_limit() {
    for (drain, limit, took) in [(5.0, 25.0, 5.0), (60.0, 20.0, 18.0)] {
        let (_locks, a, b) = pair(|elector| elector.drain_timeout(secs(drain))).await;
        let began = Instant::now();
        let work = running(&a, pending::<()>()).await;
        assert_eq!(a.resign(secs(limit)).await, Ok(()));
        leads(&b).await;
        assert_took(began, took);
        assert_eq!(work.await.unwrap(), None);
    }
}

#[tokio::test(start_paused = true)]
async fn nothing_but_running_work_and_leaderships_delays_a_release() {
    let (_locks, a, b) = pair(|elector| elector).await;
    let _kept = (a.clone(), a.elected(), a.leader(), a.if_leader(|| async {}));
    let _token = a.leadership().unwrap().stop_token();
    let began = Instant::now();
    a.resign(secs(25.0)).await.unwrap();
    leads(&b).await;
    assert_took(began, 0.0);

    let leadership = b.leadership().unwrap();
    assert!(b.resign(secs(25.0)).await.is_err() && leadership.is_valid());
}

#[tokio::test(start_paused = true)]
async fn the_election_ends_with_its_last_clone_and_also_from_inside_its_work() {
    let (locks, a, b) = pair(|elector| elector).await;
    let began = Instant::now();
    let mut elected = a.elected();
    drop(a);
    assert_eq!(elected.next().await, None);
    leads(&b).await;

    assert_eq!(b.if_leader(|| b.resign(secs(25.0))).await, Some(Ok(())));
    sleep(secs(0.01)).await;
    assert_eq!(
        locks.lock_state(&StreamName::new("orders").unwrap()).await,
        Ok(None)
    );
    assert_took(began, 0.0);
}

#[tokio::test(start_paused = true)]
async fn no_release_comes_within_the_margin_after_a_true_answer() {
    for end in ["resign", "drain timeout", "transfer", "pause", "fail", "stall"] {
        let (locks, a, _b) = pair(|elector| match end {
            "stall" => elector.watchdog(secs(2.1)).unwrap(),
            _ => elector.drain_timeout(secs(0.1)),
        })
        .await;
        let admin = elector(&locks, "admin");
        let holder = a.leadership().unwrap().instance().to_owned();
        let mut last_true = Instant::now();
        assert!(a.is_leader());
        match end {
            "resign" => drop(resigning(&a, 25.0)),
            "drain timeout" => drop((running(&a, pending::<()>()).await, resigning(&a, 25.0))),
            "transfer" => drop(tokio::spawn(async move {
                admin.transfer("orders", None, LIMIT).await
            })),
            "pause" => drop(tokio::spawn(async move {
                admin.pause("orders", "test", None, LIMIT).await
            })),
            "fail" => a.leadership().unwrap().fail("on purpose"),
            _ => {}
        }
        let released = async {
            let orders = StreamName::new("orders").unwrap();
            while (locks.lock_state(&orders).await.unwrap()).is_some_and(|state| state.holder == holder) {
                if a.is_leader() {
                    last_true = Instant::now();
                }
                sleep(secs(0.01)).await;
            }
        };
        timeout(LIMIT, released).await.expect(end);
        assert_took(last_true, MARGIN);
    }
}

#[tokio::test(start_paused = true)]
async fn a_pause_lets_the_work_finish_and_shows_no_leader() {
    let (locks, a, b) = pair(|elector| elector).await;
    let admin = elector(&locks, "admin");
    let steps = Arc::new(AtomicU32::new(0));
    let leadership = a.leadership().unwrap();
    let counted = Arc::clone(&steps);
    running(&a, async move {
        leadership.stop_requested().await;
        sleep(secs(4.0)).await;
        counted.fetch_add(1, Relaxed);
    })
    .await;
    admin.pause("orders", "test", None, LIMIT).await.unwrap();
    assert_eq!(steps.load(Relaxed), 1);
    sleep(secs(60.0)).await;
    for election in [&a, &b] {
        assert!(!election.is_leader() && election.is_ready());
        assert_eq!(*election.leader().borrow(), Leader::Unknown);
    }
    admin.resume("orders").await.unwrap();
    sleep(secs(10.0)).await;
    assert_ne!(a.is_leader(), b.is_leader());
}

#[tokio::test(start_paused = true)]
async fn a_standby_follows_the_holder_and_knows_nobody_while_the_store_fails() {
    let (locks, _a, b) = pair(|elector| elector).await;
    locks.take_over(&StreamName::new("orders").unwrap(), "my_pod_1f0c");
    sleep(secs(1.1)).await;
    assert_eq!(*b.leader().borrow(), Leader::Other("my_pod".to_owned()));
    locks.fail_requests(true);
    sleep(secs(1.1)).await;
    assert_eq!(*b.leader().borrow(), Leader::Unknown);
}

#[tokio::test(start_paused = true)]
async fn the_watchdog_drops_work_without_progress() {
    let store = Store::new();
    let elector = store.elector(15).watchdog(secs(5.0)).unwrap();
    let election = elector.campaign("orders").unwrap();
    leads(&election).await;
    let began = Instant::now();
    let work = election.if_leader(|| async {
        sleep(secs(4.0)).await;
        election.leadership().unwrap().progress();
        pending::<()>().await;
    });
    assert_eq!(work.await, None);
    assert_took(began, 9.0);
    leads(&election).await;
    assert_eq!(store.end().0, Some(Outcome::Stalled));
}

/// As in elastic/cloudbeat#336, the lock outlasts the process that has held it.
#[tokio::test(start_paused = true)]
async fn a_restarted_container_is_not_told_to_forward_requests_to_itself() {
    let locks = seeded_locks();
    locks.take_over(&StreamName::new("orders").unwrap(), "a_1f0c");
    let [a, b] = ["a", "b"].map(|name| elector(&locks, name).campaign("orders").unwrap());
    sleep(secs(2.0)).await;
    assert_eq!(*a.leader().borrow(), Leader::Unknown);
    assert_eq!(*b.leader().borrow(), Leader::Other("a".to_owned()));
}

/// For tests on real time: the TTL does not elapse even if the machine freezes.
fn real_time_elector(locks: &InMemoryLockService, name: &str) -> LeaderElector {
    elector(locks, name).ttl(Ttl::from_secs(3600).unwrap())
}

/// In linkerd/linkerd2#15506, the task of the election had ended, and the probes stayed green.
#[test]
fn the_election_does_not_need_the_runtime_in_which_it_began() {
    let runtime = || Builder::new_current_thread().enable_time().build().unwrap();
    let campaign = || {
        real_time_elector(&InMemoryLockService::new(), "a")
            .campaign("orders")
            .unwrap()
    };
    let idle = runtime();
    let elections = [
        campaign(),
        idle.block_on(async { campaign() }),
        runtime().block_on(async { campaign() }),
    ];
    for election in elections {
        runtime().block_on(async {
            leads(&election).await;
            election.resign(LIMIT).await.unwrap();
        });
    }
}

#[tokio::test]
async fn a_borrowed_leader_does_not_block_the_thread_that_renews() {
    let locks = InMemoryLockService::new();
    let a = real_time_elector(&locks, "a").campaign("orders").unwrap();
    leads(&a).await;
    let b = real_time_elector(&locks, "b").campaign("orders").unwrap();
    let mut leader = b.leader();
    let borrowed = leader.wait_for(|leader| *leader != Leader::Unknown).await;
    a.resign(LIMIT).await.unwrap();
    leads(&b).await;
    drop(borrowed);
    let shown = timeout(LIMIT, leader.wait_for(|leader| *leader == Leader::ThisProcess));
    assert!(shown.await.unwrap().is_ok());
}

#[tokio::test(start_paused = true)]
async fn if_leader_waits_for_the_first_answer_and_a_standby_never_calls_its_closure() {
    let store = Store::new();
    store.state().latency = secs(0.5);
    let a = store.elector(15).campaign("orders").unwrap();
    assert_eq!(a.if_leader(|| async { 1 }).await, Some(1));
    let b = store.elector(15).campaign("orders").unwrap();
    for wait in [0.5, 0.0] {
        let began = Instant::now();
        let eager = || -> std::future::Ready<()> { panic!("a standby has started the work") };
        assert_eq!(tokio::spawn(b.if_leader(eager)).await.unwrap(), None);
        assert_took(began, wait);
    }
}

#[tokio::test(start_paused = true)]
async fn if_leader_waits_no_longer_than_the_first_failure_or_a_ttl() {
    for (outage, wait) in [
        (Outage::Fails, 0.0),
        (Outage::Refuses, 0.0),
        (Outage::Vanishes, 15.0),
    ] {
        let store = Store::new();
        let began = Instant::now();
        store.fail(outage, 600.0);
        let election = store.elector(15).campaign("orders").unwrap();
        for _ in 0..2 {
            assert_eq!(election.if_leader(|| async {}).await, None);
            assert_took(began, wait);
        }
    }
}
