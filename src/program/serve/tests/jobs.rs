//! The outcome and the minimum hold that a job leaves, by how it has ended.

use tokio::join;

use super::{
    client::{Manner::*, Work},
    *,
};
use crate::lock::Outcome::{Failed, Finished, Stopped};

fn with_hold() -> Value {
    json!({"min_hold_ms": 1_800_000})
}

#[tokio::test(start_paused = true)]
async fn a_job_that_stops_for_a_shutdown_has_failed_and_keeps_its_hold() {
    let interrupted = (Some(Failed), Some("interrupted by a shutdown".to_owned()));
    for (work, manner, end) in [
        (Work::Job, Obeys, interrupted.clone()),
        (Work::JobWithoutKind, Obeys, interrupted.clone()),
        (Work::Nested, Obeys, interrupted),
        (Work::Job, Ignores, (Some(Finished), None)),
        (Work::Service, Obeys, (Some(Stopped), None)),
    ] {
        let store = Store::new();
        let server = Server::new(store.clone());
        let job = server.try_hold("report", work, with_hold()).await.unwrap();
        join!(job.work(60.0, manner), server.terminate(1.0));
        let hold = store.last(Operation::Renew);
        assert!(hold.is_minimum_hold, "{work:?}");
        assert_eq!((hold.outcome, hold.problem.map(String::from)), end, "{work:?}");
    }
}

#[tokio::test(start_paused = true)]
async fn other_work_that_tries_once_and_stops_for_a_shutdown_has_not_failed() {
    for work in [Work::Lock, Work::Nested, Work::Service] {
        let store = Store::new();
        let server = Server::new(store.clone());
        let holder = server
            .try_hold("stock", work, json!({"wait_ms": 0}))
            .await
            .unwrap();
        join!(holder.work(60.0, Obeys), server.terminate(1.0));
        assert_eq!(store.end(), (Some(Stopped), None), "{work:?}");
    }
}

#[tokio::test(start_paused = true)]
async fn a_job_that_stops_for_a_pause_has_not_failed_and_may_run_again() {
    let locks = seeded_locks();
    let server = Server::new(locks.clone());
    let job = server.try_hold("orders", Work::Job, with_hold()).await.unwrap();
    let paused = pause(locks.clone());
    assert_eq!(job.work(60.0, Obeys).await.heard, "stopping, stopped");
    paused.await.unwrap();
    LeaderElector::new(locks).resume("orders").await.unwrap();
    server.try_hold("orders", Work::Job, with_hold()).await.unwrap();
}

#[tokio::test(start_paused = true)]
async fn a_job_that_never_began_has_not_failed_and_leaves_no_hold() {
    let store = Store::new();
    let server = Server::new(store.clone());
    let mut reply = server.ask("report", Work::Job, with_hold()).await;
    let end = json!({"instance": reply.hears("leading").await.0["instance"], "outcome": "stopped"});
    server
        .send(Request::post("/v1/streams/report/outcome"), end)
        .await;
    drop(reply);
    sleep(secs(0.1)).await;
    assert_eq!(store.end(), (Some(Stopped), None));
    server.try_hold("report", Work::Job, with_hold()).await.unwrap();
}
