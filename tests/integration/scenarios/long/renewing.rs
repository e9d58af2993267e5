//! Renewals that are refused or crowded out.

use std::sync::mpsc;

use leasewarden_faultproxy::{Canned, Fault, Match, StatusCode};
use tokio::task::JoinSet;

use crate::support::{LIMIT, Namespace, Replica, STEADY_TTL};

/// As when the API server restarts, or a token is being rotated.
#[tokio::test]
async fn scenario_29_one_401_costs_no_leadership() {
    let ns = Namespace::new("one-failure").await;
    let proxy = ns.proxy();
    let replica = Replica::new(ns.locks_behind(&proxy), "a", STEADY_TTL);
    let leadership = replica.leads().await;
    let canned = Canned::status(StatusCode::UNAUTHORIZED, "Unauthorized").header("Retry-After", "3600");
    let failed = proxy.rule(Match::put(ns.path("orders")).nth(1), Fault::Respond(canned));
    failed.wait_fired(1, LIMIT).await.unwrap();
    replica.renews(2).await;
    assert!(leadership.is_valid(), "{:?}", replica.events());
}

#[tokio::test]
async fn scenario_12_five_hundred_calls_of_the_user_in_flight_delay_no_renewal() {
    const CALLS: u64 = 500;
    let ns = Namespace::new("crowd").await;
    let proxy = ns.proxy();
    let replica = Replica::new(ns.locks_behind(&proxy), "a", STEADY_TTL);
    let leadership = replica.leads().await;
    let stuck = proxy.rule(Match::get("/configmaps"), Fault::Hold);
    let client = kube::Client::try_from(proxy.kube_config(&ns.config)).unwrap();
    let mut calls = JoinSet::new();
    for _ in 0..CALLS {
        let request = http::Request::get(format!("/api/v1/namespaces/{}/configmaps", ns.name()));
        let (client, request) = (client.clone(), request.body(Vec::new()).unwrap());
        calls.spawn(async move { client.request_text(request).await });
    }
    stuck.wait_fired(CALLS, LIMIT).await.unwrap();
    replica.renews(3).await;
    assert!(calls.try_join_next().is_none(), "all are in flight");
    assert!(leadership.is_valid());
}

#[tokio::test]
async fn scenario_19_code_that_blocks_the_users_runtime_delays_no_renewal() {
    let ns = Namespace::new("blocked").await;
    let replica = Replica::new(ns.locks(), "a", STEADY_TTL);
    // The program's runtime has one thread. It makes the connections, leads, and then blocks until the test is over.
    let users = tokio::runtime::Builder::new_multi_thread()
        .worker_threads(1)
        .enable_all()
        .build()
        .unwrap();
    let (end, ended) = mpsc::channel::<()>();
    let (elector, (lead, leads)) = (replica.elector.clone(), tokio::sync::oneshot::channel());
    users.spawn(async move {
        let leadership = elector.lead("orders").await.unwrap();
        lead.send(leadership).unwrap();
        let _ = ended.recv();
    });
    let leadership = leads.await.unwrap();
    replica.renews(4).await;
    assert!(leadership.is_valid());
    drop(end);
    users.shutdown_background();
}
