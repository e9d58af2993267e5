//! A job with a minimum hold runs once, also if it crashes, or if the store is silent when it is due or when it ends.

use std::time::Duration;

use tokio::{
    join,
    time::{Instant, sleep, sleep_until, timeout},
};

use crate::{
    LeaderElector, Leadership, LockError, LockService, StreamName,
    election::{
        Call,
        simulation::{Outage, Store, assert_took, secs, seeded_locks},
    },
    lock::{InMemoryLockService, Operation, Outcome},
};

/// Asks for the lock as `serve` does for a job.
async fn job(store: &std::sync::Arc<Store>, hold: f64) -> Result<Leadership, LockError> {
    let elector = store.elector(15).min_hold(secs(hold));
    elector
        .lead_with("report", Call::limited(Duration::ZERO, secs(5.0)))
        .await
}

#[tokio::test(start_paused = true)]
async fn a_job_that_is_due_in_an_outage_runs_on_one_replica() {
    // After 13.3 s, the first grant arrives with too little time for a renewal.
    for (outage, length) in [Outage::Fails, Outage::Waits]
        .into_iter()
        .flat_map(|kind| [8.0, 13.3, 55.0].map(|length| (kind, length)))
    {
        let store = Store::new();
        store.fail(outage, length);
        let (leadership, error) = match join!(job(&store, 1800.0), job(&store, 1800.0)) {
            (Ok(leadership), Err(error)) | (Err(error), Ok(leadership)) => (leadership, error),
            answers => panic!("{outage:?} for {length} s: {answers:?}"),
        };
        assert!(matches!(error, LockError::Held { .. }), "{error}");
        assert!(leadership.remaining() > secs(1.0), "{outage:?} for {length} s");
    }
}

#[tokio::test(start_paused = true)]
async fn a_job_waits_for_a_silent_store_for_half_its_hold_and_at_most_a_minute() {
    for (hold, took) in [(0.0, 5.0), (1.0, 2.0), (8.0, 4.0), (40.0, 20.0), (1800.0, 60.0)] {
        for outage in Outage::ALL {
            let store = Store::new();
            let began = Instant::now();
            store.fail(outage, 600.0);
            assert!(!job(&store, hold).await.unwrap_err().is_definite());
            assert_took(began, took);
        }
    }
    let store = Store::new();
    let began = Instant::now();
    store.fail(Outage::Refuses, 600.0);
    let error = job(&store, 1800.0).await.unwrap_err();
    assert!(matches!(error, LockError::ActionRequired(_)) && began.elapsed() < secs(8.0));
}

#[tokio::test(start_paused = true)]
async fn a_job_that_ends_in_an_outage_takes_the_lock_again_for_the_rest_of_its_hold() {
    for outage in Outage::ALL {
        for (works, outcome) in [(1.0, Outcome::Finished), (16.0, Outcome::Failed)] {
            let store = Store::new();
            let began = Instant::now();
            let leadership = job(&store, 1800.0).await.unwrap();
            store.fail(outage, 20.0);
            sleep(secs(works)).await;
            leadership.release().await;
            assert!(began.elapsed() < secs(17.0), "the caller does not wait for it");
            sleep_until(began + secs(35.0)).await;
            let hold = store.last(Operation::Acquire);
            assert_eq!(
                (hold.is_minimum_hold, hold.outcome),
                (true, Some(outcome)),
                "{outage:?}"
            );
            for (at, runs) in [(35.0, false), (1799.0, false), (1815.0, true)] {
                sleep_until(began + secs(at)).await;
                let answer = job(&store, 1800.0).await;
                assert_eq!(answer.is_ok(), runs, "{outage:?} at {at} s");
            }
        }
    }
}

#[tokio::test(start_paused = true)]
async fn the_tries_end_when_another_replica_has_the_lock_or_the_hold_is_over() {
    for (outage, is_taken) in [(20.0, true), (3600.0, false)] {
        let store = Store::new();
        let elector = store.elector(15).min_hold(secs(100.0));
        let leadership = elector.lead("report").await.unwrap();
        store.fail(Outage::Fails, outage);
        leadership.release().await;
        sleep(secs(2.0)).await;
        // The other replica uses the locks directly, so the outage does not affect it.
        let locks = store.locks(&StreamName::new("report").unwrap());
        let other = if is_taken {
            Some(LeaderElector::new(locks.peer()).try_lead("report").await.unwrap())
        } else {
            None
        };
        let tries = elector.shared.releases.in_flight.wait();
        timeout(secs(if is_taken { 10.0 } else { 120.0 }), tries)
            .await
            .unwrap();
        // The last try may have been applied.
        assert_eq!(
            store.state().hints.last().unwrap().0 == Operation::Release,
            !is_taken
        );
        assert_eq!(other.is_some_and(|other| other.is_valid()), is_taken);
    }
}

#[tokio::test(start_paused = true)]
async fn a_lock_that_somebody_has_released_is_not_taken_again() {
    let store = Store::new();
    let stream = StreamName::new("report").unwrap();
    let leadership = job(&store, 1800.0).await.unwrap();
    let id = crate::InstanceId::new(leadership.instance()).unwrap();
    store.locks(&stream).peer().release(&stream, &id).await.unwrap();
    leadership.lost().await;
    leadership.release().await;
    sleep(secs(10.0)).await;
    job(&store, 1800.0).await.unwrap().release().await;
}

#[tokio::test(start_paused = true)]
async fn try_lead_gives_up_before_a_late_grant_could_repeat_a_run() {
    let store = Store::new();
    let began = Instant::now();
    store.fail(Outage::Waits, 3600.0);
    let answer = store.elector(15).min_hold(secs(1800.0)).try_lead("report").await;
    assert!(matches!(answer, Err(LockError::Unknown(_))));
    assert_took(began, 900.0);
}

/// Returns locks in which a job with a hold of 100 s began 20 s ago, and has not been heard of since.
async fn after_a_crash() -> (InMemoryLockService, Leadership) {
    let locks = seeded_locks();
    let crashed = LeaderElector::new(locks.peer()).min_hold(secs(100.0));
    // The leadership is never dropped, so nothing follows the loss of its lock.
    let leadership = crashed.try_lead("report").await.unwrap();
    locks.fail_requests(true);
    sleep(secs(20.0)).await;
    locks.fail_requests(false);
    (locks, leadership)
}

#[tokio::test(start_paused = true)]
async fn a_job_that_has_crashed_is_not_repeated_within_its_hold() {
    let (locks, crashed) = after_a_crash().await;
    let late = LeaderElector::new(locks).min_hold(secs(100.0));
    for wait in [0.0, 79.9] {
        sleep(secs(wait)).await;
        let refusal = late.try_lead("report").await.unwrap_err();
        assert!(matches!(&refusal, LockError::Held { holder, .. } if holder == crashed.instance()));
    }
    sleep(secs(0.2)).await;
    late.try_lead("report").await.unwrap().release().await;
}

#[tokio::test(start_paused = true)]
async fn a_job_that_waits_begins_when_the_hold_on_record_is_over_or_released() {
    for is_released in [false, true] {
        let (locks, crashed) = after_a_crash().await;
        let began = Instant::now();
        let release = async {
            sleep(secs(9.0)).await;
            if is_released {
                let id = crate::InstanceId::new(crashed.instance()).unwrap();
                locks.release(crashed.stream(), &id).await.unwrap();
            }
        };
        let waiting = LeaderElector::new(locks.clone()).min_hold(secs(100.0));
        assert!(join!(waiting.lead("report"), release).0.is_ok());
        assert_took(began, if is_released { 10.0 } else { 80.0 });
    }
}

#[tokio::test(start_paused = true)]
async fn other_work_and_a_pause_ignore_a_hold_on_record() {
    let (locks, _crashed) = after_a_crash().await;
    LeaderElector::new(locks)
        .try_lead("report")
        .await
        .unwrap()
        .release()
        .await;
    let (locks, _crashed) = after_a_crash().await;
    let paused = LeaderElector::new(locks)
        .pause("report", "why", None, secs(0.1))
        .await;
    assert_eq!(paused, Ok(()));
}
