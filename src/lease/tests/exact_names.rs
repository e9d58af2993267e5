//! Streams whose Leases have exact names, also beside replicas without that option.

use serde_json::json;
use tokio::time::sleep;

use super::{
    process::{Fault, HOUR, Process, SECOND, leads_after, stream},
    server::Server,
};
use crate::{
    lease::{Naming, lease_name},
    lock::{LockError, LockService},
};

const NAME: &str = "80807133.example.com";
/// The naming of the replicas that run, and that of a new one.
const SWITCHES: [(Naming, Naming); 2] = [(Naming::Derived, Naming::Exact), (Naming::Exact, Naming::Derived)];

fn held_by_another_tool() -> Server {
    let server = Server::new();
    let spec = json!({"holderIdentity": "go", "leaseDurationSeconds": 15});
    server.store("ADDED", json!({"metadata": {"name": NAME}, "spec": spec}));
    server
}

#[tokio::test(start_paused = true)]
async fn each_naming_waits_for_another_tool_but_only_an_exact_name_shares_its_lease() {
    for (naming, wait, lease) in [
        (Naming::Exact, 15..=15, NAME),
        (Naming::Derived, 15..=19, &lease_name(NAME)),
    ] {
        let server = held_by_another_tool();
        let a = Process::with_naming(&server, "a", naming);
        assert!(wait.contains(&leads_after(a.lead_stream(NAME, 15)).await));
        assert_eq!(
            server.get(lease).unwrap()["metadata"]["annotations"]["leasewarden.dev/stream"],
            NAME
        );
    }
}

#[tokio::test(start_paused = true)]
async fn a_replica_stands_by_until_all_with_the_other_naming_are_gone() {
    for (old, new) in SWITCHES {
        let server = Server::new();
        let [a, b] = ["a", "b"].map(|id| Process::with_naming(&server, id, old.clone()));
        let first = a.lead_stream(NAME, 15).await.unwrap();
        let c = Process::with_naming(&server, "c", new);
        let standby = c.lead_stream(NAME, 15);
        sleep(SECOND * 60).await;
        assert!(c.sent("get").len() <= 2 * 61, "it asks once a second");

        // The standby on the same Lease is slow, as with a Role that forbids watches.
        first.release().await;
        sleep(SECOND * 3 / 2).await;
        let second = b.lead_stream(NAME, 15).await.unwrap();
        sleep(SECOND * 60).await;
        assert!(second.is_valid() && !standby.is_finished());
        assert_eq!(server.get(&c.locks.lease_name(&stream(NAME))), None);

        second.release().await;
        assert!((2..=4).contains(&leads_after(standby).await));
    }
}

#[tokio::test(start_paused = true)]
async fn after_a_crash_on_the_other_lease_a_replica_waits_for_the_ttl() {
    for (old, new) in SWITCHES {
        let server = Server::new();
        Process::with_naming(&server, "a", old)
            .acquire(NAME, 15)
            .await
            .unwrap();
        let b = Process::with_naming(&server, "b", new);
        assert!((15..=19).contains(&leads_after(b.lead_stream(NAME, 15)).await));
    }
}

#[tokio::test(start_paused = true)]
async fn tokens_rise_when_a_stream_changes_to_a_lease_that_was_written_long_ago() {
    let server = Server::new();
    server.store("ADDED", json!({"metadata": {"name": NAME}}));
    let mut last = None;
    for naming in [Naming::Derived, Naming::Exact, Naming::Derived] {
        let a = Process::with_naming(&server, "a", naming);
        for _ in 0..3 {
            let leadership = a.lead_stream(NAME, 15).await.unwrap();
            let token = a.locks.lock_state(&stream(NAME)).await.unwrap().unwrap().token;
            assert!(token > last, "{token:?} after {last:?}");
            last = token;
            leadership.release().await;
        }
    }
}

#[tokio::test(start_paused = true)]
async fn a_pause_on_the_other_lease_keeps_out_work_but_no_second_pause() {
    let server = Server::new();
    Process::new(&server, "paused: switch (kim)")
        .acquire(NAME, HOUR)
        .await
        .unwrap();
    let [worker, pause] =
        ["a", "paused: more (kim)"].map(|id| Process::with_naming(&server, id, Naming::Exact));
    assert!(matches!(
        worker.acquire(NAME, 15).await,
        Err(LockError::Held { .. })
    ));
    pause.acquire(NAME, HOUR).await.unwrap();
}

#[tokio::test(start_paused = true)]
async fn only_a_denial_excuses_the_read_of_the_other_lease() {
    for (code, leads) in [(403, true), (401, false), (503, false)] {
        let a = Process::with_naming(&Server::new(), "a", Naming::Exact);
        let mut reads = 0..;
        a.disturb(move |sent| {
            (sent.verb == "get" && reads.next() == Some(1)).then_some(Fault::Refuse(code, 0))
        });
        assert_eq!(a.acquire(NAME, 15).await.is_ok(), leads, "{code}");
    }
}

#[tokio::test(start_paused = true)]
async fn a_lease_with_a_prefix_is_not_mistaken_for_one_with_an_exact_name() {
    let server = Server::new();
    let shop = Process::with_naming(&server, "a", Naming::Prefixed("shop".to_owned()));
    shop.acquire("orders", 15).await.unwrap();
    let exact = Process::with_naming(&server, "b", Naming::Exact);
    let error = exact.acquire("shop.orders", 15).await.unwrap_err();
    assert!(error.to_string().contains("already locks stream"), "{error}");
    Process::new(&server, "c")
        .acquire("shop.orders", 15)
        .await
        .unwrap();
}

#[tokio::test(start_paused = true)]
async fn a_name_that_no_lock_can_have_is_refused_without_a_request() {
    let a = Process::with_naming(&Server::new(), "a", Naming::Exact);
    for name in ["Orders", "a/b", "leasewarden.replica.0"] {
        let errors = [
            a.acquire(name, 15).await.err(),
            a.locks.lock_state(&stream(name)).await.err(),
        ];
        assert!(
            errors
                .iter()
                .all(|error| matches!(error, Some(LockError::ActionRequired(_)))),
            "{errors:?}"
        );
    }
    assert!(a.sent("get").is_empty());
}
