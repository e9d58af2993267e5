//! Branches of `LeaseLockService::run_steps` that the model lacks. `docs/dev/proof.md` lists them.

use futures_util::future::try_join_all;
use serde_json::Value;
use tokio::time::timeout;

use super::{
    process::{Fault, HOUR, Process, SECOND, stream},
    server::Server,
};
use crate::lock::{InstanceId, LockRequest, LockService, Operation, Outcome, Ttl, WorkReport};

#[tokio::test(start_paused = true)]
async fn an_outcome_is_written_after_a_lost_reply() {
    let server = Server::new();
    let a = Process::new(&server, "a");
    let first = a.acquire("orders", 15).await.unwrap();
    // The server applies this renewal, which has no outcome, but the reply never arrives.
    a.fail("update", 1, Fault::SlowBody(HOUR));
    timeout(SECOND, a.renew("orders", 15)).await.unwrap_err();

    let orders = stream("orders");
    let id = InstanceId::new("a").unwrap();
    let mut request = LockRequest::new(Operation::Renew, &orders, &id, Ttl::from_secs(15).unwrap());
    request.report = Some(WorkReport {
        outcome: Some(Outcome::Finished),
        ..WorkReport::default()
    });
    let grant = a.locks.lock_request(request).await.unwrap().unwrap();
    assert_eq!(grant.token, first.token);
    let lease = server.get("orders").unwrap();
    let term = lease["metadata"]["annotations"]["leasewarden.dev/term"].as_str();
    let term: Value = serde_json::from_str(term.unwrap()).unwrap();
    assert_eq!(term["work"]["outcome"], "finished");
}

#[tokio::test(start_paused = true)]
async fn a_renewal_succeeds_right_after_a_spell_of_slow_writes() {
    let a = Process::new(&Server::new(), "a");
    a.fail("update", usize::MAX, Fault::Queued(SECOND * 3));
    // After 16 slow writes, the process expects the next one to take 3 s too.
    for _ in 0..16 {
        a.acquire("other", 60).await.unwrap();
    }
    // This grant has 2.4 s left when it arrives.
    a.acquire("orders", 6).await.unwrap();
    a.disturb(|_| None);
    a.renew("orders", 6).await.unwrap();
}

#[tokio::test(start_paused = true)]
async fn in_an_overload_a_renewal_that_would_be_late_is_not_sent() {
    let a = Process::new(&Server::new(), "a");
    // Late writes for many streams, and then a timeout, begin an overload.
    a.fail("update", usize::MAX, Fault::Queued(SECOND * 3));
    let names: Vec<_> = (0..18).map(|n| format!("s{n}")).collect();
    for names in names.chunks(6) {
        try_join_all(names.iter().map(|name| a.acquire(name, 6)))
            .await
            .unwrap();
    }
    a.fail("update", usize::MAX, Fault::Late(HOUR));
    for is_overloaded in [false, true] {
        let error = a.acquire("other", 6).await.unwrap_err().to_string();
        assert_eq!(error.contains("too busy"), is_overloaded, "{error}");
    }

    a.fail("update", usize::MAX, Fault::Queued(SECOND * 3));
    a.acquire("orders", 6).await.unwrap();
    let writes = a.sent("update").len();
    let error = a.renew("orders", 6).await.unwrap_err();
    assert!(error.to_string().contains("needs longer for a write"), "{error}");
    assert!(!error.is_definite());
    assert_eq!(a.sent("update").len(), writes);
}

#[tokio::test(start_paused = true)]
async fn endless_conflicts_fail_the_call() {
    let a = Process::new(&Server::new(), "a");
    a.fail("update", usize::MAX, Fault::Refuse(409, 0));
    let error = a.acquire("orders", 15).await.unwrap_err();
    assert!(error.to_string().contains("changed each time"), "{error}");
    assert!(!error.is_definite());
}
