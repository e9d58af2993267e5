//! The watchdog and the reports, on paused time.

use std::{future::pending, sync::Arc, time::Duration};

use tokio::time::{Instant, sleep};

use crate::{
    LeaderElector, Leadership, LockService,
    election::{
        Ending, StopReason,
        simulation::{Outage, Store, assert_took, secs},
    },
    lock::{Operation, Outcome},
};

fn watching(locks: &Arc<Store>, watchdog: f64) -> LeaderElector {
    locks.elector(15).watchdog(secs(watchdog)).unwrap()
}

async fn work_for(leadership: &Leadership, rounds: u32, each: f64) {
    for _ in 0..rounds {
        sleep(secs(each)).await;
        leadership.progress();
    }
}

#[tokio::test(start_paused = true)]
async fn hanging_async_work_is_dropped_and_the_stalled_replica_lets_the_standby_go_first() {
    let locks = Store::new();
    let elector = watching(&locks, 15.0);
    let leadership = elector.lead("orders").await.unwrap();
    work_for(&leadership, 3, 7.0).await;
    let hung = Instant::now();
    let again = tokio::spawn(async move {
        let lost = leadership.run(pending::<()>()).await.unwrap_err();
        assert!(lost.is_stall(), "{lost}");
        leadership.release().await;
        elector.lead("orders").await.unwrap()
    });
    // Try 2 s after the stall. The head start must last long enough for a standby that polls its store.
    sleep(secs(17.0)).await;
    let standby = locks.elector(15).try_lead("orders").await.unwrap();
    let stall = Some("stalled: no progress for 15s".to_owned());
    assert_eq!(locks.end(), (Some(Outcome::Stalled), stall));
    standby.release().await;
    let _again = again.await.unwrap();
    assert_took(hung, 20.0);
}

#[tokio::test(start_paused = true)]
async fn the_lock_of_a_blocked_thread_expires_a_ttl_after_the_stall_is_reported() {
    let locks = Store::new();
    let blocked = watching(&locks, 15.0).lead("orders").await.unwrap();
    let hung = Instant::now();
    let standby = locks.elector(15).lead("orders").await.unwrap();
    assert_took(hung, 30.0);
    assert_eq!(locks.last(Operation::Renew).outcome, Some(Outcome::Stalled));
    blocked.progress();
    assert!(!blocked.is_valid() && blocked.is_stop_requested());
    blocked.release().await;
    sleep(secs(60.0)).await;
    assert!(standby.is_valid());
}

#[tokio::test(start_paused = true)]
async fn long_after_a_stall_its_replica_takes_over_as_quickly_as_any() {
    let locks = Store::new();
    let elector = watching(&locks, 1.0);
    let stalled = elector.lead("orders").await.unwrap();
    stalled.lost().await;
    stalled.release().await;
    let leader = locks.elector(15).lead("orders").await.unwrap();
    let again = tokio::spawn(async move { elector.lead("orders").await.unwrap() });
    sleep(secs(40.0)).await;
    let released = Instant::now();
    leader.release().await;
    let _again = again.await.unwrap();
    assert_took(released, 0.0);
}

#[tokio::test(start_paused = true)]
async fn the_lag_grows_while_the_work_does_not_get_on() {
    let locks = Store::new();
    let leadership = locks.elector(15).lead("orders").await.unwrap();
    leadership.set_lag(secs(30.0));
    sleep(secs(600.0)).await;
    leadership.report_now();
    sleep(secs(0.01)).await;
    assert_eq!(locks.last(Operation::Renew).lag.unwrap().as_secs(), 630);
}

#[tokio::test(start_paused = true)]
async fn a_stall_during_an_outage_ends_the_work_and_its_retries() {
    for outage in Outage::ALL {
        let locks = Store::new();
        let blocked = watching(&locks, 2.0).lead("orders").await.unwrap();
        let hung = Instant::now();
        locks.state().next_outage = Some((outage, secs(600.0)));
        assert!(blocked.lost().await.is_stall());
        assert_took(hung, 2.0);
        sleep(secs(15.0)).await;
        let requests = locks.state().requests;
        sleep(secs(900.0)).await;
        assert_eq!(locks.state().requests, requests, "{outage:?}");
    }
}

#[tokio::test(start_paused = true)]
async fn slow_work_and_a_long_drain_that_show_progress_are_never_stopped() {
    let locks = Store::new();
    let leadership = watching(&locks, 60.0).lead("orders").await.unwrap();
    work_for(&leadership, 20, 59.0).await;
    ask_to_move(&locks, &leadership);
    leadership.progress();
    work_for(&leadership, 1, 1.0).await;
    work_for(&leadership, 20, 59.0).await;
    assert!(leadership.is_valid());
    leadership.release().await;
    assert_eq!(locks.end(), (Some(Outcome::Stopped), None));
    assert!(
        locks
            .state()
            .reports
            .iter()
            .all(|(_, report)| report.problem.is_none())
    );
}

fn ask_to_move(locks: &Store, leadership: &Leadership) {
    leadership.work().facts().asked_to_stop = Some(locks.clock().now());
    leadership.stop().request(StopReason::Moved);
}

#[tokio::test(start_paused = true)]
async fn a_move_that_waits_for_a_ttl_without_progress_is_a_problem() {
    let locks = Store::new();
    let leadership = locks.elector(15).lead("orders").await.unwrap();
    sleep(secs(100.0)).await;
    ask_to_move(&locks, &leadership);
    sleep(secs(14.0)).await;
    assert_eq!(locks.last(Operation::Renew).problem, None);
    sleep(secs(7.0)).await;
    assert!(locks.last(Operation::Renew).problem.is_some());
    work_for(&leadership, 3, 5.0).await;
    assert_eq!(locks.last(Operation::Renew).problem, None);
}

#[tokio::test(start_paused = true)]
async fn work_recovers_after_a_minute_and_under_a_watchdog_only_if_it_then_shows_progress() {
    for is_watched in [false, true] {
        let locks = Store::new();
        let elector = if is_watched {
            watching(&locks, 600.0)
        } else {
            locks.elector(15)
        };
        let leadership = elector.lead("orders").await.unwrap();
        let has_recovered = || locks.last(Operation::Renew).has_recovered;
        work_for(&leadership, 59, 1.0).await;
        assert!(!has_recovered());
        sleep(secs(100.0)).await;
        assert_eq!(has_recovered(), !is_watched);
        work_for(&leadership, 2, 6.0).await;
        assert!(has_recovered());
    }
}

#[tokio::test(start_paused = true)]
async fn a_job_finishes_but_a_plain_release_may_be_a_shutdown() {
    let locks = Store::new();
    locks.elector(15).try_lead("job").await.unwrap().release().await;
    assert_eq!(locks.end(), (Some(Outcome::Finished), None));
    locks.elector(15).lead("orders").await.unwrap().release().await;
    assert_eq!(locks.end(), (None, None));
    assert!(locks.last(Operation::Release).has_recovered);
}

#[tokio::test(start_paused = true)]
async fn work_that_has_ended_in_an_unknown_way_neither_stalls_nor_counts_as_finished() {
    let locks = Store::new();
    let job = watching(&locks, 1.0).try_lead("job").await.unwrap();
    job.end(Ending::Unknown);
    sleep(secs(100.0)).await;
    job.release().await;
    assert_eq!(locks.end(), (None, None));
}

#[tokio::test(start_paused = true)]
async fn a_failure_is_a_problem_until_the_work_has_ended() {
    let locks = Store::new();
    let leadership = locks.elector(15).lead("orders").await.unwrap();
    leadership.fail("first");
    leadership.fail("second");
    assert!(leadership.is_stop_requested() && leadership.is_valid());
    sleep(secs(100.0)).await;
    let report = locks.last(Operation::Renew);
    assert!(report.outcome.is_none() && report.problem.is_some() && !report.has_recovered);
    leadership.release().await;
    assert_eq!(locks.end(), (Some(Outcome::Failed), Some("first".to_owned())));
}

#[tokio::test(start_paused = true)]
async fn a_panic_is_a_failure_without_its_text_unless_the_work_goes_on() {
    for (later, progress, is_failure) in [(1.0, false, true), (1.0, true, false), (61.0, false, false)] {
        let locks = Store::new();
        let leadership = locks.elector(15).lead("orders").await.unwrap();
        let task = tokio::spawn(leadership.guard(async { panic!("the card of kim") }));
        assert!(task.await.unwrap_err().is_panic());
        sleep(secs(later)).await;
        if progress {
            leadership.progress();
        }
        leadership.release().await;
        let failure = (Some(Outcome::Failed), Some("panicked".to_owned()));
        assert_eq!(locks.end(), if is_failure { failure } else { (None, None) });
    }
}

#[tokio::test(start_paused = true)]
async fn a_minimum_hold_carries_the_outcome_and_outlasts_a_stall() {
    let locks = Store::new();
    let elector = watching(&locks, 10.0).min_hold(secs(50.0));
    elector.lead("finishes").await.unwrap().release().await;
    assert_eq!(locks.last(Operation::Renew).outcome, Some(Outcome::Finished));

    let job = elector.lead("hangs").await.unwrap();
    let began = Instant::now();
    job.lost().await;
    job.release().await;
    assert_eq!(locks.last(Operation::Renew).outcome, Some(Outcome::Stalled));
    let _next = locks.elector(15).lead("hangs").await.unwrap();
    assert_took(began, 50.0);
}

#[tokio::test(start_paused = true)]
async fn a_watchdog_of_zero_is_refused_and_the_longest_one_works() {
    let locks = Store::new();
    let error = locks.elector(15).watchdog(Duration::ZERO).unwrap_err();
    assert!(error.to_string().contains("at least 100ms"), "{error}");
    let elector = locks.elector(15).watchdog(Duration::MAX).unwrap();
    let leadership = elector.lead("orders").await.unwrap();
    sleep(secs(3600.0)).await;
    assert!(leadership.is_valid());
}

#[tokio::test(start_paused = true)]
async fn skips_and_lags_cause_no_request_and_the_release_carries_the_last_ones() {
    let locks = Store::new();
    let leadership = locks.elector(3600).lead("orders").await.unwrap();
    let requests = locks.state().requests;
    for _ in 0..100 {
        leadership.add_skips(1);
        leadership.set_lag(Duration::MAX);
        sleep(secs(1.0)).await;
    }
    assert_eq!(locks.state().requests, requests);
    leadership.release().await;
    assert_eq!(locks.last(Operation::Release).skips.unwrap().count, 100);
}
