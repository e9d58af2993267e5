//! Requests that are slow, refused or never answered.

use futures_util::future::try_join_all;
use tokio::time::{Instant, sleep};

use super::{
    caller::Caller,
    process::{Fault, HOUR, Process, SECOND, leads_after, stream},
    server::Server,
};
use crate::{
    LeaderElector,
    lock::{LockError, LockService, Ttl},
    support::mutex::lock,
};

const SILENT: Option<Fault> = Some(Fault::Late(HOUR));
const UNAVAILABLE: Option<Fault> = Some(Fault::Refuse(503, 0));

fn process() -> Process {
    Process::new(&Server::new(), "a")
}

#[tokio::test(start_paused = true)]
async fn streams_that_were_only_asked_about_are_forgotten() {
    let a = process();
    for n in 0..200 {
        assert_eq!(a.locks.lock_state(&stream(&format!("s{n}"))).await, Ok(None));
    }
    assert!(lock(&a.locks.streams).len() < 10);
}

#[tokio::test(start_paused = true)]
async fn a_hedge_that_failed_is_sent_again_while_another_has_no_reply() {
    let a = process();
    let mut faults = [SILENT, UNAVAILABLE, UNAVAILABLE].into_iter();
    a.disturb(move |sent| (sent.verb == "get").then(|| faults.next()?)?);
    a.acquire("orders", 6).await.unwrap();
}

#[tokio::test(start_paused = true)]
async fn a_hedge_that_fails_again_and_again_does_not_keep_the_last_connection_unused() {
    let a = process();
    a.disturb(|sent| [SILENT, UNAVAILABLE, None][sent.connection.min(2)]);
    a.acquire("orders", 6).await.unwrap();
}

#[tokio::test(start_paused = true)]
async fn after_a_failure_the_next_call_uses_another_connection() {
    let a = process();
    a.disturb(|sent| if sent.connection == 0 { UNAVAILABLE } else { None });
    assert!(!a.acquire("orders", 15).await.unwrap_err().is_definite());
    a.acquire("orders", 15).await.unwrap();
}

#[tokio::test(start_paused = true)]
async fn a_server_that_does_not_answer_gets_each_renewal_but_few_hedges() {
    let a = process();
    let names = (0..40).map(|n| format!("s{n}")).collect::<Vec<_>>();
    try_join_all(names.iter().map(|name| a.acquire(name, 60)))
        .await
        .unwrap();
    // A hedge is due after 10 s.
    let end = Instant::now() + SECOND * 15;
    a.disturb(move |sent| if sent.at < end { SILENT } else { None });
    try_join_all(names.iter().map(|name| a.renew(name, 60)))
        .await
        .unwrap();
    assert_eq!(a.sent("update").iter().filter(|at| **at < end).count(), 40 + 8);
}

#[tokio::test(start_paused = true)]
async fn requests_obey_retry_after_and_nothing_is_listed_again() {
    // The first update acquires the lock, the second renews it, and the third releases it.
    for (verb, nth) in [
        ("watch", 0),
        ("create", 0),
        ("update", 0),
        ("update", 1),
        ("update", 2),
    ] {
        let a = process();
        let mut numbers = 0..;
        a.disturb(move |sent| {
            (sent.verb == verb && sent.selects != "notes" && numbers.next() == Some(nth))
                .then_some(Fault::Refuse(429, 3))
        });
        let leadership = a.lead(30).await.unwrap();
        sleep(SECOND * 15).await;
        leadership.release().await;
        let sent = a.sent(verb);
        assert_eq!((sent[nth + 1] - sent[nth]).as_secs(), 3, "{verb} {nth}");
        assert_eq!(a.sent("list").len(), 1);
    }
}

#[tokio::test(start_paused = true)]
async fn a_long_pause_fails_a_call_at_once_and_delays_no_other_stream() {
    let a = process();
    let began = Instant::now();
    a.fail("get", 1, Fault::Refuse(429, 60));
    for reason in ["429", "Retry-After"] {
        let error = a.acquire("other", 30).await.unwrap_err();
        assert!(
            matches!(&error, LockError::Unknown(text) if text.contains(reason)),
            "{error}"
        );
    }
    a.acquire("orders", 30).await.unwrap();
    assert!(began.elapsed() < SECOND);
}

#[tokio::test(start_paused = true)]
async fn scenario_22_one_failed_renewal_costs_no_leadership() {
    for code in [429, 500, 503, 401] {
        let a = process();
        let leadership = a.lead(15).await.unwrap();
        a.fail("update", 1, Fault::Refuse(code, HOUR));
        sleep(SECOND * 30).await;
        assert!(leadership.is_valid(), "{code}");
    }
}

#[tokio::test(start_paused = true)]
async fn scenario_04_after_a_late_reply_the_ttl_counts_from_the_request() {
    let a = process();
    let leadership = a.lead(15).await.unwrap();
    a.fail("update", 1, Fault::SlowBody(2));
    sleep(SECOND * 8).await;
    let sent = a.sent("update")[0];
    assert_eq!(
        sent.elapsed() + leadership.remaining(),
        Ttl::DEFAULT.holder_share()
    );
}

#[tokio::test(start_paused = true)]
async fn a_role_that_is_replaced_ends_no_leadership_and_no_standby() {
    let a = process();
    let leadership = a.lead(30).await.unwrap();
    let end = Instant::now() + SECOND * 20;
    a.disturb(move |sent| (sent.at < end).then_some(Fault::Refuse(403, 0)));
    let standby = a.lead(30);
    sleep(SECOND * 60).await;
    assert!(leadership.is_valid() && !standby.is_finished());
    leadership.release().await;
    assert_eq!(leads_after(standby).await, 0);
}

#[tokio::test(start_paused = true)]
async fn work_does_not_begin_on_a_grant_that_a_stall_has_nearly_used_up() {
    let minute = SECOND * 60;
    // Callers with less time get the first grant. They keep it if the writes after the stall are quick enough.
    for (caller, latency) in [
        (None, 3),
        (Some(Caller::Wait(minute)), 3),
        (Some(Caller::Job(minute * 2)), 3),
        (Some(Caller::Wait(SECOND * 15)), 1),
        (Some(Caller::Job(minute / 2)), 1),
        (Some(Caller::Run), 1),
    ] {
        let a = process();
        let mut first = Some(SECOND * 23 / 2);
        a.disturb(move |sent| {
            (sent.verb == "update").then(|| Fault::Queued(first.take().unwrap_or(SECOND * latency)))
        });
        let elector = LeaderElector::new(a.locks.clone());
        let leadership = match caller {
            Some(caller) => caller.lead(elector, "orders").await.unwrap(),
            None => elector.lead("orders").await.unwrap(),
        };
        sleep(minute).await;
        assert!(leadership.is_valid(), "{caller:?}");
    }
}

#[tokio::test(start_paused = true)]
async fn behind_a_dead_webhook_a_caller_with_little_time_gets_the_first_grant() {
    for caller in Caller::USUAL {
        let a = process();
        a.disturb(|sent| (sent.verb == "update").then_some(Fault::Queued(SECOND * 10)));
        let began = Instant::now();
        let leadership = caller.lead(LeaderElector::new(a.locks.clone()), "orders").await;
        assert!(leadership.unwrap().remaining() > SECOND * 3, "{caller:?}");
        assert_eq!(began.elapsed().as_secs(), 10, "{caller:?}");
    }
}

#[tokio::test(start_paused = true)]
async fn slow_writes_repeat_an_acquisition_only_once() {
    for (seconds, most) in [(6, 1), (7, 3), (10, 3)] {
        let a = process();
        a.disturb(move |sent| (sent.verb == "update").then_some(Fault::Queued(SECOND * seconds)));
        // The repetition takes two writes if the first grant ends before its reply.
        let waited = leads_after(a.lead(15)).await;
        assert!(waited <= u64::from(seconds * most), "{seconds}: {waited}");
    }
}

#[tokio::test(start_paused = true)]
async fn the_error_of_a_dead_webhook_is_reported_although_later_hedges_have_no_answer_yet() {
    let a = process();
    a.fail("update", 4, Fault::FailAfter(500, 10));
    let error = a.acquire("orders", 15).await.unwrap_err().to_string();
    assert!(error.contains("500"), "{error}");
}
