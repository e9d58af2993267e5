//! The check of the permissions at the start: when a process is ready, and how often it asks.

use serde_json::json;
use tokio::time::{Instant, sleep};

use super::{
    process::{Fault, HOUR, Process, SECOND, stream},
    server::Server,
};
use crate::{
    DeploymentMode, LeaderElectionCoordinator, LeaderElector, election::Permissions, lease::Naming,
    lock::InMemoryLockService,
};

fn denying(verbs: &[&'static str]) -> (Server, Process) {
    let server = Server::new();
    let denials = verbs.iter().map(|verb| (*verb, json!({"allowed": false})));
    server.verdicts.send_replace(denials.collect());
    let process = Process::new(&server, "a");
    (server, process)
}

fn check(process: &Process) -> Permissions {
    Permissions::check(&process.locks, Some(&stream("orders")))
}

/// The verbs that the check names after so many seconds.
async fn missing_after(seconds: u32, permissions: &Permissions) -> Option<String> {
    sleep(SECOND * seconds).await;
    let problem = permissions.problem()?;
    let verbs = problem.strip_prefix("missing permission: ").expect(&problem);
    Some(verbs.split_once(" leases").unwrap().0.to_owned())
}

#[tokio::test(start_paused = true)]
async fn a_store_without_permissions_is_ready_at_once() {
    let permissions = Permissions::check(&InMemoryLockService::new(), Some(&stream("orders")));
    assert_eq!(permissions.problem(), None);
}

#[tokio::test(start_paused = true)]
async fn a_stream_that_can_have_no_lease_is_never_ready() {
    let a = Process::with_naming(&Server::new(), "a", Naming::Exact);
    let permissions = Permissions::check(&a.locks, Some(&stream("Shop.example.com")));
    sleep(SECOND * 600).await;
    assert!(permissions.problem().unwrap().contains("cannot be the name"));
}

#[tokio::test(start_paused = true)]
async fn an_election_that_leads_is_ready_whatever_its_last_check_said() {
    let (_server, a) = denying(&["update"]);
    let elector = LeaderElector::new(a.locks.clone());
    let elections = [(); 2].map(|()| elector.campaign("orders").unwrap());
    sleep(SECOND * 30).await;
    assert_ne!(elections[0].is_leader(), elections[1].is_leader());
    assert!(elections.iter().all(|one| one.is_ready() == one.is_leader()));
}

#[tokio::test(start_paused = true)]
async fn a_coordinator_checks_once_for_its_first_stream_with_a_lock() {
    let (server, a) = denying(&["update"]);
    let coordinator = LeaderElectionCoordinator::new(LeaderElector::new(a.locks.clone()));
    let register = |name, mode| coordinator.register(name, mode, |_| async {}).unwrap();
    register("cache", DeploymentMode::AllInstances);
    assert!(coordinator.is_ready());
    register("gone", DeploymentMode::SingleLeader);
    coordinator.unregister("gone").await.unwrap();
    assert!(coordinator.is_ready());
    register("orders", DeploymentMode::SingleLeader);
    assert!(!coordinator.is_ready(), "it has no answer yet");
    sleep(SECOND * 600).await;
    assert!(!coordinator.is_ready());

    let denials = server.verdicts.send_replace([].into());
    sleep(SECOND * 21).await;
    assert!(coordinator.is_ready());
    server.verdicts.send_replace(denials);
    register("payments", DeploymentMode::SingleLeader);
    assert!(coordinator.is_ready());
    sleep(SECOND * 600).await;
    assert!(coordinator.is_ready());
}

#[tokio::test(start_paused = true)]
async fn only_what_a_leader_needs_is_missing() {
    let cases: [(&[&str], bool, Option<&str>); 6] = [
        (&[], false, None),
        (&["list", "watch"], false, None),
        (&["create"], true, None),
        (&["create"], false, Some("create")),
        (&["update"], true, Some("update")),
        (&["get", "create", "update"], false, Some("get, create, update")),
    ];
    for (denied, exists, missing) in cases {
        let (server, a) = denying(denied);
        if exists {
            server.store("ADDED", json!({"metadata": {"name": "orders"}}));
        }
        let permissions = check(&a);
        assert!(permissions.problem().is_some(), "it has no answer yet");
        assert_eq!(
            missing_after(1, &permissions).await.as_deref(),
            missing,
            "{denied:?}"
        );
    }
}

#[tokio::test(start_paused = true)]
async fn a_denial_outlasts_an_outage_and_ends_with_the_grant() {
    let (server, a) = denying(&["update"]);
    let permissions = check(&a);
    assert_eq!(missing_after(600, &permissions).await.unwrap(), "update");
    let checks = a.sent("review").len() / 3;
    assert!((30..70).contains(&checks), "{checks}");
    a.fail("review", usize::MAX, Fault::Refuse(503, 0));
    assert_eq!(missing_after(600, &permissions).await.unwrap(), "update");

    a.disturb(|_| None);
    server.verdicts.send_replace(Vec::new());
    assert_eq!(missing_after(21, &permissions).await, None);
    sleep(SECOND * 600).await;
    assert_eq!(a.sent("review").len(), 3, "it asks no more");
}

#[tokio::test(start_paused = true)]
async fn without_an_answer_it_is_ready_after_a_while_and_goes_on_asking() {
    for fault in [Fault::Late(HOUR), Fault::Refuse(429, 1), Fault::Refuse(500, 0)] {
        let (_server, a) = denying(&["update"]);
        a.fail("review", usize::MAX, fault);
        let permissions = check(&a);
        sleep(SECOND * 14).await;
        assert!(permissions.problem().is_some(), "{fault:?}");
        assert_eq!(missing_after(2, &permissions).await, None, "{fault:?}");
        a.disturb(|_| None);
        assert_eq!(
            missing_after(31, &permissions).await.unwrap(),
            "update",
            "{fault:?}"
        );
    }
}

#[tokio::test(start_paused = true)]
async fn rejected_credentials_are_a_denial_until_they_work() {
    let (_server, a) = denying(&[]);
    a.fail("review", usize::MAX, Fault::Refuse(401, 0));
    let permissions = check(&a);
    sleep(SECOND * 600).await;
    assert!(permissions.problem().unwrap().contains("credentials (401)"));
    a.disturb(|_| None);
    assert_eq!(missing_after(21, &permissions).await, None);
}

#[tokio::test(start_paused = true)]
async fn an_authorizer_that_fails_has_denied_nothing() {
    for (denied, missing) in [(false, None), (true, Some("update"))] {
        let (server, a) = denying(&[]);
        let verdict = json!({"allowed": false, "denied": denied, "evaluationError": "the webhook is down"});
        server.verdicts.send_replace(vec![("update", verdict)]);
        assert_eq!(missing_after(16, &check(&a)).await.as_deref(), missing);
    }
}

#[tokio::test(start_paused = true)]
async fn a_server_that_answers_no_such_questions_is_asked_once() {
    for code in [403, 404] {
        let (_server, a) = denying(&["update"]);
        a.fail("review", usize::MAX, Fault::Refuse(code, 0));
        let permissions = check(&a);
        assert_eq!(missing_after(1, &permissions).await, None);
        sleep(SECOND * 600).await;
        assert_eq!(a.sent("review").len(), 1);
    }
}

#[tokio::test(start_paused = true)]
async fn a_probe_waits_for_a_quick_answer_but_not_for_its_own_timeout() {
    for (delay, is_ready) in [(SECOND / 10, true), (SECOND * 60, false)] {
        let (_server, a) = denying(&[]);
        a.fail("review", usize::MAX, Fault::Queued(delay));
        let (permissions, began) = (check(&a), Instant::now());
        permissions.wait_briefly().await;
        assert_eq!(permissions.problem().is_none(), is_ready);
        assert!(began.elapsed() < SECOND);
    }
}

#[tokio::test(start_paused = true)]
async fn a_check_that_is_dropped_asks_no_more() {
    let (_server, a) = denying(&["update"]);
    assert!(missing_after(60, &check(&a)).await.is_some());
    a.disturb(|_| None);
    sleep(SECOND * 600).await;
    assert!(a.sent("review").is_empty());
}
