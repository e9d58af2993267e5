//! When a standby takes over: after a release that its watch may miss, or after an expiry.

use serde_json::json;
use tokio::time::{Instant, sleep, sleep_until};

use super::{
    process::{Fault, HOUR, Process, SECOND, leads_after, stream},
    server::Server,
};
use crate::{LeaderElector, support::mutex::lock};

fn two() -> (Server, Process, Process) {
    let server = Server::new();
    let (a, b) = (Process::new(&server, "a"), Process::new(&server, "b"));
    (server, a, b)
}

#[tokio::test(start_paused = true)]
async fn scenario_26_a_standby_notices_a_release_although_its_watches_end_fail_or_stay_silent() {
    for (fault, lists, seconds) in [
        // Each watch continues where the last one ended.
        (Fault::Late(0), 1..=1, 0..=0),
        // The pause between lists grows to between 2.5 and 5 s.
        (Fault::Refuse(503, 0), 24..=45, 0..=5),
        // A list follows each silence of 45 s.
        (Fault::SlowBody(HOUR), 3..=3, 35..=35),
    ] {
        let (_, a, b) = two();
        b.fail("watch", usize::MAX, fault);
        let leadership = a.lead(HOUR).await.unwrap();
        let standby = b.lead(HOUR);
        sleep(SECOND * 100).await;
        let listed = b.sent("list").len();
        let read = b.sent("get").len();
        assert!(
            lists.contains(&listed) && read <= 2,
            "{fault:?}: {listed} lists, {read} reads"
        );
        leadership.release().await;
        let took = leads_after(standby).await;
        assert!(seconds.contains(&took), "{fault:?}: {took} s");
    }
}

#[tokio::test(start_paused = true)]
async fn a_standby_with_a_slow_watch_takes_over_only_after_the_release() {
    let (_, a, b) = two();
    b.fail("watch", usize::MAX, Fault::SlowBody(20));
    let leadership = a.lead(15).await.unwrap();
    let standby = b.lead(15);
    sleep(SECOND * 100).await;
    // It sees no renewals, so it tries to take over. But it uses an old version of the Lease.
    assert!(!b.sent("update").is_empty());
    assert!(leadership.is_valid() && !standby.is_finished());
    leadership.release().await;
    assert!(leads_after(standby).await <= 15);
}

#[tokio::test(start_paused = true)]
async fn a_watch_by_name_ends_when_no_standby_waits() {
    let (_, a, _) = two();
    let stream = a.locks.stream(&stream("orders"));
    let watch = std::sync::Arc::downgrade(&a.locks.named_watches.ensure(&stream).unwrap());
    sleep(SECOND * 6).await;
    assert_eq!(watch.strong_count(), 0);
}

#[tokio::test(start_paused = true)]
async fn a_contender_that_asks_rarely_still_sees_every_renewal() {
    let (_, a, b) = two();
    a.acquire("orders", 15).await.unwrap();
    assert!(b.acquire("orders", 15).await.unwrap_err().is_definite());
    for _ in 0..4 {
        sleep(SECOND * 5).await;
        a.renew("orders", 15).await.unwrap();
    }
    sleep(SECOND * 14).await;
    assert!(b.acquire("orders", 15).await.unwrap_err().is_definite());
    sleep(SECOND).await;
    b.acquire("orders", 15).await.unwrap();
}

#[tokio::test(start_paused = true)]
async fn scenario_05_a_clock_that_jumps_does_not_change_the_time_of_a_takeover() {
    for ahead in [60, -60, 3600, -3600] {
        let (_, a, b) = two();
        a.acquire("orders", 15).await.unwrap();
        lock(&b.clock.1).1 = ahead;
        let standby = b.lead(15);
        sleep(SECOND * 5).await;
        lock(&b.clock.1).1 = -ahead;
        assert_eq!(leads_after(standby).await, 10, "{ahead} s ahead");
    }
}

#[tokio::test(start_paused = true)]
async fn a_leader_survives_a_clock_jump_but_not_a_long_suspend() {
    let (_, a, b) = two();
    let leadership = a.lead(15).await.unwrap();
    let standby = b.lead(15);
    for ahead in [3600, -3600] {
        lock(&a.clock.1).1 = ahead;
        sleep(SECOND * 30).await;
        assert!(leadership.is_valid() && !standby.is_finished(), "{ahead} s ahead");
    }
    lock(&a.clock.1).0 = SECOND * 30;
    assert!(!leadership.is_valid());
    assert!(leads_after(standby).await <= 15);
}

#[tokio::test(start_paused = true)]
async fn scenario_07_of_two_replicas_with_the_same_name_only_one_leads() {
    let (server, a, _) = two();
    for twin in [&a, &Process::new(&server, "a")] {
        let leadership = a.lead(15).await.unwrap();
        let standby = twin.lead(15);
        let token = leadership.token();
        sleep(SECOND * 30).await;
        assert!(leadership.is_valid() && !standby.is_finished());
        leadership.release().await;
        assert!(standby.await.unwrap().token() > token);
    }
}

#[tokio::test(start_paused = true)]
async fn scenario_28_a_lease_held_for_68_years_by_nobody_is_free_soon_after_it_is_deleted_or_shortened() {
    for (is_ours, change, seconds) in [
        (false, "DELETED", 15),
        (true, "DELETED", 15),
        (false, "MODIFIED", 2),
    ] {
        let (server, a, b) = two();
        let mut lease = json!({"metadata": {"name": "orders"}});
        if is_ours {
            a.acquire("orders", 3).await.unwrap();
            lease = server.get("orders").unwrap();
        }
        lease["spec"] =
            json!({"holderIdentity": "nobody", "leaseDurationSeconds": i32::MAX, "leaseTransitions": 9});
        let mut lease = server.store("ADDED", lease);
        let standby = b.lead(3);
        sleep(SECOND * 60).await;
        lease["spec"]["leaseDurationSeconds"] = json!(2);
        server.store(change, lease);
        assert_eq!(leads_after(standby).await, seconds, "{is_ours} {change}");
    }
}

#[tokio::test(start_paused = true)]
async fn after_a_backup_was_restored_a_standby_does_not_ask_without_a_pause() {
    let (server, a, b) = two();
    b.fail("list", usize::MAX, Fault::Refuse(403, 0));
    a.acquire("orders", HOUR).await.unwrap();
    let backup = server.events.borrow().clone();
    a.renew("orders", HOUR).await.unwrap();
    let _standby = b.lead(15);
    sleep(SECOND).await;
    server.events.send_replace(backup);
    b.locks.stream(&stream("orders")).mark_stale();
    sleep(SECOND * 10).await;
    assert!(b.sent("get").len() <= 13);
}

#[tokio::test(start_paused = true)]
async fn a_new_process_runs_a_job_two_seconds_after_the_hold_but_not_before_its_end() {
    for millis in (0..2000).step_by(130) {
        let (server, a, polls) = two();
        polls.fail("list", usize::MAX, Fault::Refuse(403, 0));
        let job = async |process: &Process| {
            let elector = LeaderElector::new(process.locks.clone()).min_hold(SECOND * 10);
            elector.try_lead("orders").await
        };
        sleep(SECOND * millis / 3000).await;
        let began = Instant::now();
        let leadership = job(&a).await.unwrap();
        job(&polls).await.unwrap_err();
        sleep(SECOND * millis / 1000).await;
        leadership.release().await;
        sleep_until(began + SECOND * 99 / 10).await;
        job(&Process::new(&server, "early")).await.unwrap_err();
        sleep_until(began + SECOND * 12).await;
        // A process without a watch has last seen the job while it ran.
        let new = Process::new(&server, "new");
        let next = if millis % 260 == 0 { &new } else { &polls };
        assert!(job(next).await.is_ok(), "after a job of {millis} ms");
    }
}

#[tokio::test(start_paused = true)]
async fn a_long_list_comes_in_pages_and_only_its_end_shows_what_is_gone() {
    let (server, a, b) = two();
    for n in 0..1200 {
        server.store("ADDED", json!({"metadata": {"name": format!("old-{n}")}}));
    }
    let mut lists = [
        Fault::Late(10),
        Fault::Refuse(429, 1),
        Fault::Late(10),
        Fault::Late(10),
    ]
    .into_iter();
    // With this many streams, the process lists all Leases.
    for n in 0..5 {
        b.locks.stream(&stream(&format!("s{n}")));
    }
    b.disturb(move |sent| (sent.verb == "list").then(|| lists.next())?);
    a.acquire("orders", HOUR).await.unwrap();
    a.acquire("refunds", HOUR).await.unwrap();
    let _standbys = ["orders", "refunds"].map(|name| b.lead_stream(name, HOUR));
    sleep(SECOND).await;
    server.store("DELETED", server.get("refunds").unwrap());
    sleep(SECOND * 25).await;
    assert_eq!(b.sent("get").len(), 2);
    sleep(SECOND * 10).await;
    assert_eq!((b.sent("list").len(), b.sent("get").len()), (4, 3));
}
