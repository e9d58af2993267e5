//! How work ends in Node.js and Java: jobs that are cut short, and functions that return before their work is done.
//!
//! The programs are `endings.mjs` and `Endings.java`. Their work prints `works` ten times a second, until the file `finish` exists.
//! They print `shutdown` after SIGTERM, and at the end `result` with the call's result or the code of its error. The modes are:
//!
//! - `checks` is a job that stops when it is asked to, and `complains` then calls `fail`. `ignores` never looks at its leadership.
//! - `is-aborted` is a job that the program stops by itself, with its own signal or an interrupt.
//! - `exits-0` and `exits-143` are jobs that end the process, and in `is-exited` the handler of SIGTERM does that. Only Node.js has them.
//! - `starts` is a service that returns at once, with `restart`.
//! - `pending` is a plain lock whose function returns its work unfinished. `rejects` returns a failed promise or future before that.

use std::time::Duration;

use leasewarden_harness::{Process, Signal, eventually, is_stopped, output};
use serde_json::Value;
use tokio::time::sleep;

use crate::{
    client::{Client, LONG, Program},
    scripted::Scripted,
    server::Server,
};

const INTERRUPTED: &str = "interrupted by a shutdown";

macro_rules! in_both {
    ($($case:ident),* $(,)?) => {
        mod node_js {$(
            #[tokio::test]
            async fn $case() {
                super::$case(super::Client::new("node", "endings.mjs", None)).await;
            }
        )*}

        mod java {$(
            #[tokio::test]
            async fn $case() {
                super::$case(super::Client::new("java", "Endings", None)).await;
            }
        )*}
    };
}

in_both!(
    a_shutdown_fails_only_a_job_that_has_seen_it,
    a_pause_or_a_loss_interrupts_a_job,
    a_job_runs_once_it_has_sent_progress,
    a_job_does_not_wait_for_a_server_that_stands_still,
    a_job_waits_longer_after_the_first_line,
    a_service_that_returns_at_once_is_an_error,
    a_lock_stays_with_a_pending_result_until_it_is_lost,
);

/// Starts a program whose stream has the name of its mode, and waits until it works.
async fn working(client: &Client, server: &Server, mode: &str) -> Program {
    let mut program = Program::start(&mut client.command(&server.url, mode, mode, LONG));
    program.prints("works").await;
    program
}

/// The record of the work, once it has an outcome.
async fn ended(server: &Server, stream: &str) -> Value {
    eventually(("the work has an outcome", stream), async || {
        Some(server.work(stream).await).filter(|work| work["outcome"].is_string())
    })
    .await
}

async fn shut_down(program: &mut Process) {
    program.signal(Signal::TERM);
    program.prints("shutdown").await;
}

async fn a_shutdown_fails_only_a_job_that_has_seen_it(client: Client) {
    let server = Server::new().await;
    let _sidecar = server.start().await;
    for (mode, result, failure) in [
        ("checks", "interrupted", INTERRUPTED),
        ("is-aborted", "interrupted", INTERRUPTED),
        ("complains", "true", "no disk"),
    ] {
        let mut job = working(&client, &server, mode).await;
        job.signal(Signal::TERM);
        assert_eq!(job.prints("result").await, result, "{mode}");
        assert_eq!(ended(&server, mode).await["failure"], failure, "{mode}");
    }

    let mut job = working(&client, &server, "ignores").await;
    shut_down(&mut job).await;
    job.touch("finish");
    assert_eq!(job.prints("result").await, "true");
    assert_eq!(ended(&server, "ignores").await["outcome"], "finished");
    assert!(!job.stderr().contains("unfinished"), "{}", job.stderr());
}

async fn a_pause_or_a_loss_interrupts_a_job(client: Client) {
    let server = Server::new().await;
    let mut sidecar = server.start().await;
    let mut job = working(&client, &server, "checks").await;
    let pause = ["pause", "checks", "--reason", "a test"];
    output(&mut server.namespace().command(&pause)).await.success();
    assert_eq!(job.prints("result").await, "interrupted");
    let work = server.work("checks").await;
    assert!(work["failure"].is_null(), "{work}");

    let mut job = working(&client, &server, "ignores").await;
    sidecar.kill();
    job.logs("no longer leading").await;
    job.touch("finish");
    assert_eq!(job.prints("result").await, "interrupted");
}

#[tokio::test]
async fn an_exit_fails_a_node_js_job_unless_the_job_has_chosen_it() {
    let (server, client) = (Server::new().await, Client::new("node", "endings.mjs", None));
    let _sidecar = server.start().await;
    for (stream, mode, is_shut_down, failure) in [
        ("a", "exits-0", false, None),
        ("b", "exits-0", true, Some(INTERRUPTED)),
        ("c", "exits-143", false, Some(INTERRUPTED)),
    ] {
        let mut job = Program::start(&mut client.command(&server.url, mode, stream, LONG));
        job.prints("works").await;
        if is_shut_down {
            shut_down(&mut job).await;
        }
        job.touch("finish");
        assert_eq!(
            ended(&server, stream).await["failure"].as_str(),
            failure,
            "{stream}"
        );
    }
    let job = working(&client, &server, "is-exited").await;
    job.signal(Signal::TERM);
    assert_eq!(ended(&server, "is-exited").await["failure"], INTERRUPTED);
}

/// The other replicas skip this run, so nobody else would begin it.
async fn a_job_runs_once_it_has_sent_progress(client: Client) {
    let server = Scripted::with_reports().await;
    let mut job = client.start(&server.url, "ignores");
    job.touch("finish");
    let mut lead = server.reply(200).await;
    lead.grant("leading", 1, LONG).await;
    // The body of this reply never ends, so the client waits for it for 2 s.
    let _progress = server.reply(200).await;
    job.signal(Signal::TERM);
    let outcome = server.reply(204).await;
    assert!(outcome.request.contains("finished"), "{}", outcome.request);
    assert_eq!(job.prints("result").await, "true");
}

/// Starts the mode `scheduled` of the usual program, which runs a job for each line of its input.
fn scheduled(client: &Client, url: &str, min_hold_ms: &str) -> Program {
    let program = if client.language == "node" {
        "client.mjs"
    } else {
        "Client"
    };
    let mut command = Client::new(client.language, program, None).command(url, "scheduled", "orders", LONG);
    Program::start(command.env("MIN_HOLD_MS", min_hold_ms))
}

async fn a_job_does_not_wait_for_a_server_that_stands_still(client: Client) {
    let server = Server::new().await;
    let sidecar = server.start().await;
    let mut replica = scheduled(&client, &server.url, "4000");
    replica.write("\n");
    replica.prints("job").await;
    sidecar.signal(Signal::STOP);
    // A thread that still runs could send the first line, after which the client rightly waits longer.
    eventually("the server stands still", async || is_stopped(sidecar.id())).await;
    replica.write("\n");
    // This outlasts the hold, but not the 15 s for which other calls wait.
    sleep(Duration::from_secs(12)).await;
    sidecar.signal(Signal::CONT);
    let answer = replica.prints("job").await;
    assert!(answer.starts_with("refused unknown"), "{answer}");
}

async fn a_job_waits_longer_after_the_first_line(client: Client) {
    let server = Scripted::start().await;
    let mut replica = scheduled(&client, &server.url, "16000");
    replica.write("\n");
    let mut lead = server.reply(200).await;
    for _ in 0..3 {
        lead.send("{\"event\":\"waiting\"}\n").await;
        sleep(Duration::from_secs(3)).await;
    }
    lead.grant("leading", 1, LONG).await;
    assert_eq!(replica.prints("job").await, "ran");
}

async fn a_service_that_returns_at_once_is_an_error(client: Client) {
    let server = Server::new().await;
    let _sidecar = server.start().await;
    let mut service = client.start(&server.url, "starts");
    service.fails_with("has returned at once").await;
    assert_eq!(ended(&server, "orders").await["outcome"], "failed");
}

async fn a_lock_stays_with_a_pending_result_until_it_is_lost(client: Client) {
    let server = Server::new().await;
    let mut sidecar = server.start().await;
    let error = if client.language == "node" {
        "RangeError"
    } else {
        "java.lang.ArithmeticException"
    };
    for (mode, failure) in [("pending", None), ("rejects", Some(error))] {
        let mut program = working(&client, &server, mode).await;
        for _ in 0..10 {
            program.prints("works").await;
        }
        assert!(server.namespace().is_held(mode).await, "{mode}");
        program.touch("finish");
        match failure {
            Some(error) => program.fails_with(error).await,
            None => assert_eq!(program.prints("result").await, "returned"),
        }
        assert_eq!(ended(&server, mode).await["failure"].as_str(), failure);
    }

    let mut program = working(&client, &server, "pending").await;
    sidecar.kill();
    assert_eq!(program.prints("result").await, "interrupted");
}
