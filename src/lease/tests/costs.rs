//! The requests that a process saves: the read before an acquisition, and the watch of other streams.

use serde_json::json;
use tokio::time::sleep;

use super::{
    process::{Fault, HOUR, Process, SECOND, leads_after, stream},
    server::Server,
};
use crate::{
    LeaderElector,
    lock::{FencingToken, InstanceId, LockError, LockService},
    support::mutex::lock,
};

async fn lock_once(process: &Process, name: &str) -> Option<FencingToken> {
    let leadership = LeaderElector::new(process.locks.clone())
        .lead(name)
        .await
        .unwrap();
    let token = leadership.token();
    leadership.release().await;
    token
}

#[tokio::test(start_paused = true)]
async fn no_answer_rests_on_a_remembered_lease() {
    for change in ["held", "expired", "released", "deleted", "recreated"] {
        let server = Server::new();
        let (a, b) = (Process::new(&server, "a"), Process::new(&server, "b"));
        a.fail("list", usize::MAX, Fault::Refuse(403, 0));
        let mut token = lock_once(&a, "orders").await;
        if matches!(change, "deleted" | "recreated") {
            server.store("DELETED", server.get("orders").unwrap());
        }
        match change {
            "held" => drop(b.acquire("orders", HOUR).await.unwrap()),
            "expired" => token = b.acquire("orders", 15).await.unwrap().token,
            "released" | "recreated" => token = lock_once(&b, "orders").await,
            _ => {}
        }
        sleep(SECOND * 60).await;
        match a.acquire("orders", 15).await {
            Err(LockError::Held { holder, .. }) => assert_eq!((change, &*holder), ("held", "b")),
            answer => assert!(change != "held" && answer.unwrap().token > token, "{change}"),
        }
    }
}

#[tokio::test(start_paused = true)]
async fn a_release_in_the_name_of_another_holder_does_not_rest_on_a_remembered_lease() {
    let server = Server::new();
    let (a, b) = (Process::new(&server, "a"), Process::new(&server, "b"));
    a.fail("list", usize::MAX, Fault::Refuse(403, 0));
    lock_once(&a, "orders").await;
    b.acquire("orders", HOUR).await.unwrap();
    let holder = InstanceId::new("b").unwrap();
    a.locks.release(&stream("orders"), &holder).await.unwrap();
    assert_eq!(server.get("orders").unwrap()["spec"]["holderIdentity"], json!(""));
}

#[tokio::test(start_paused = true)]
async fn a_process_watches_a_few_streams_by_name_and_more_with_one_watch() {
    let server = Server::new();
    let (a, b) = (Process::new(&server, "a"), Process::new(&server, "b"));
    let mut competitions = Vec::new();
    for (name, watches) in [
        ("a", &["notes", "one"][..]),
        ("b", &["notes", "one", "one"]),
        ("c", &["notes", "one", "one", "one"]),
        ("d", &["notes", "one", "one", "one", "one"]),
        ("e", &["all"]),
        ("f", &["all"]),
    ] {
        competitions.push((
            a.lead_stream(name, HOUR).await.unwrap(),
            b.lead_stream(name, HOUR),
        ));
        sleep(SECOND).await;
        // Each watch is opened again once in this time.
        b.disturb(|_| None);
        sleep(SECOND * 402 / 10).await;
        let mut selected = b.selected();
        selected.sort_unstable();
        assert_eq!(selected, watches, "{name}");
    }
    for (leadership, standby) in competitions {
        leadership.release().await;
        assert_eq!(leads_after(standby).await, 0);
    }
}

mod long {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn a_lock_that_is_taken_again_costs_two_writes() {
        // Without a pause, about 100 ms pass in 50 turns. Then the process reads once, to let standbys go first.
        for (pause, reads) in [(0, 2), (1, 0)] {
            let a = Process::new(&Server::new(), "a");
            let mut tokens = vec![lock_once(&a, "orders").await];
            a.disturb(|_| None);
            for _ in 0..120 {
                if pause > 0 {
                    sleep(SECOND * pause).await;
                }
                tokens.push(lock_once(&a, "orders").await);
            }
            assert_eq!((a.sent("get").len(), a.sent("update").len()), (reads, 240));
            assert!(tokens.is_sorted_by(|a, b| a < b));
        }
    }

    #[tokio::test(start_paused = true)]
    async fn processes_that_alternate_send_no_write_in_vain() {
        for may_watch in [true, false] {
            let server = Server::new();
            let processes = ["a", "b"].map(|id| Process::new(&server, id));
            for process in processes.iter().filter(|_| !may_watch) {
                process.fail("list", usize::MAX, Fault::Refuse(403, 0));
            }
            for process in processes.iter().cycle().take(100) {
                lock_once(process, "orders").await;
                sleep(SECOND / 20).await;
            }
            // Without a watch, only a conflict can tell a process that it is not alone.
            let sent = (processes[1].sent("get").len(), processes[1].sent("update").len());
            assert_eq!(sent, (50, 100 + usize::from(!may_watch)));
        }
    }

    #[tokio::test(start_paused = true)]
    async fn only_so_many_leases_are_remembered() {
        let a = Process::new(&Server::new(), "a");
        for n in 0..300 {
            lock_once(&a, &format!("s{n}")).await;
            assert!(a.locks.recent.len() <= 256 && lock(&a.locks.streams).is_empty());
        }
    }
}
