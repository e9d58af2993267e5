//! asyncio can cancel the work at any `await`, but not the thread that it awaits. `programs/cancels.py` does so in each way.

use leasewarden_harness::Signal;

use crate::{
    client::{Client, LONG, Program, keeps_finishing},
    server::Server,
};

fn start(server: &Server, mode: &str, ttl_ms: u64) -> Program {
    let client = Client::new("python", "cancels.py", None);
    Program::start(&mut client.command(&server.url, mode, "orders", ttl_ms))
}

/// The lock is released when the thread has ended: not sooner, and not only with the process.
async fn outlasts_the_thread(server: &Server, program: &mut Program) {
    keeps_finishing(program).await;
    assert!(server.is_held().await, "{}", program.stdout());
    program.touch("finish");
    server.releases().await;
    assert!(program.is_running());
}

#[tokio::test]
async fn python_gives_cancelled_work_time_to_finish() {
    let server = Server::new().await;
    let _sidecar = server.start().await;
    for mode in ["cancel", "cancel-often", "timeout", "task-group", "ctrl-c"] {
        let mut program = start(&server, mode, LONG);
        program.prints("leads").await;
        if mode == "ctrl-c" {
            program.signal(Signal::INT);
        }
        outlasts_the_thread(&server, &mut program).await;
        assert_eq!(program.prints("work:").await, "returned", "{mode}");
        if mode.starts_with("cancel") {
            assert_eq!(program.prints("task cancelled:").await, "True");
        }
        program.output().await.success();
    }
}

#[tokio::test]
async fn python_keeps_the_lock_for_a_thread_that_outlives_the_work() {
    let server = Server::new().await;
    let _sidecar = server.start().await;
    for mode in ["block", "own-executor", "work-fails", "run-ends", "ctrl-c-twice"] {
        let mut program = start(&server, mode, LONG);
        program.prints("leads").await;
        if mode == "ctrl-c-twice" {
            program.signal(Signal::INT);
            program.prints("finishing").await;
            program.signal(Signal::INT);
        }
        program.logs("keeping the lock").await;
        outlasts_the_thread(&server, &mut program).await;
    }
}

#[tokio::test]
async fn python_cancels_work_that_ignores_the_stop_after_a_ttl() {
    let server = Server::new().await;
    let _sidecar = server.start().await;
    let mut program = start(&server, "cancel", 15_000);
    assert_eq!(program.prints("work:").await, "cancelled");
    assert_eq!(program.prints("task cancelled:").await, "True");
    outlasts_the_thread(&server, &mut program).await;
}

#[tokio::test]
async fn python_cancels_finishing_work_when_the_lock_is_lost() {
    let server = Server::new().await;
    let sidecar = server.start().await;
    let mut program = start(&server, "cancel", LONG);
    program.prints("finishing").await;
    sidecar.signal(Signal::KILL);
    assert_eq!(program.prints("work:").await, "cancelled");
}

#[tokio::test]
async fn python_releases_at_once_if_a_cancelled_block_has_no_thread() {
    let server = Server::new().await;
    let _sidecar = server.start().await;
    let mut program = start(&server, "no-thread", LONG);
    assert_eq!(program.prints("task cancelled:").await, "True");
    server.releases().await;
    assert!(program.is_running());
}

#[tokio::test]
async fn python_lets_the_caller_handle_an_exit_of_the_work() {
    let server = Server::new().await;
    let _sidecar = server.start().await;
    let output = start(&server, "exits", LONG).output().await;
    assert!(!output.stderr.contains("Traceback"), "{output:?}");
    output.success();
}
