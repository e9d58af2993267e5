//! Async work in Python ends when its lock does, and its replica then competes again. The program is `programs/loses.py`.

use futures_util::future::join_all;
use leasewarden_harness::{Process, Signal, Store, eventually};
use serde_json::json;

use crate::{
    client::{Client, Program},
    server::Server,
};

const ENTRIES: [&str; 4] = ["lead_in_background", "lead_until_shutdown", "lead", "run_job"];

async fn leading(server: &Server, entry: &str, work: &str) -> (Process, Program) {
    let client = Client::new("python", "loses.py", None);
    let sidecar = server.start().await;
    let mut program =
        Program::start(&mut client.command(&server.url, &format!("{entry}:{work}"), "orders", 9000));
    program.prints("leads").await;
    (sidecar, program)
}

async fn take_lock_briefly(server: &Server) {
    let theft = json!({"spec": {"holderIdentity": "other", "leaseDurationSeconds": 1}});
    server.namespace().patch("orders", theft).await;
}

#[tokio::test]
async fn python_cancels_work_if_the_server_dies_or_hangs() {
    let cases = [
        ("deaf", Signal::KILL),
        ("deaf", Signal::STOP),
        ("swallows", Signal::KILL),
        ("listens", Signal::KILL),
        ("backlog", Signal::KILL),
        ("ignores", Signal::KILL),
    ];
    join_all(cases.map(async |(work, signal)| {
        let server = Server::on(Store::file());
        let (mut sidecar, mut program) = leading(&server, "lead_in_background", work).await;
        sidecar.signal(signal);
        if work == "listens" {
            program.prints("stops its scheduler").await;
        }
        if work == "ignores" {
            program.logs("ignores its cancellation").await;
            program.touch("finish");
        }
        program.prints("has ended").await;
        sidecar.kill();
        let _sidecar = server.start().await;
        program.prints("leads").await;
    }))
    .await;
}

/// `table` has the other two ways.
#[tokio::test]
async fn python_cancels_work_in_the_background_and_in_a_block_on_kubernetes() {
    join_all(["lead_in_background", "lead"].map(async |entry| {
        let server = Server::new().await;
        let (_sidecar, mut program) = leading(&server, entry, "deaf").await;
        take_lock_briefly(&server).await;
        program.prints("has ended").await;
        program.prints("leads").await;
        assert!(!program.stderr().contains("Traceback"), "{entry}");
    }))
    .await;
}

async fn leads_again_only_after_its_thread(program: &mut Program) {
    let copies = || program.stdout().matches("leads").count();
    eventually("it waits, or leads again", async || {
        copies() > 1 || program.stderr().contains("earlier work still runs")
    })
    .await;
    assert_eq!(copies(), 1);
    program.touch("finish");
    program.prints("leads").await;
}

#[tokio::test]
async fn python_starts_no_second_copy_of_a_stalled_thread() {
    let server = Server::on(Store::file());
    let (_sidecar, mut program) = leading(&server, "watchdog", "thread").await;
    // The lock becomes free, and this replica leaves it to another.
    server.lead().await.next_with("token").await;
    leads_again_only_after_its_thread(&mut program).await;
}

#[tokio::test]
async fn python_starts_no_second_copy_of_a_thread_in_any_way_to_lead_on_kubernetes() {
    join_all(ENTRIES.map(async |entry| {
        let server = Server::new().await;
        let (_sidecar, mut program) = leading(&server, entry, "thread").await;
        program.prints("blocks").await;
        take_lock_briefly(&server).await;
        server.lead().await.next_with("token").await;
        leads_again_only_after_its_thread(&mut program).await;
    }))
    .await;
}
