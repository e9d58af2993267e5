//! How a call ends in Python, with threads and with asyncio, and what the lock then says. The program is `programs/endings.py`.

use std::{fs, time::Duration};

use leasewarden_harness::{Process, Signal, Store, command, eventually};
use rustix::process::{Pid, kill_process};
use tokio::time::sleep;

use crate::{
    client::{Client, LONG, Program, installed},
    guides::program,
    server::Server,
};

const STYLES: [&str; 2] = ["threads", "asyncio"];

fn start(server: &Server, style: &str, case: &str) -> Program {
    Client::new("python", "endings.py", None).start(&server.url, &format!("{style}:{case}"))
}

async fn working(style: &str, case: &str) -> (Server, Process, Program) {
    let server = Server::new().await;
    let sidecar = server.start().await;
    let mut job = start(&server, style, case);
    job.prints("works").await;
    (server, sidecar, job)
}

/// Waits until the work has this value, because the server writes it after the call has ended.
async fn records(server: &Server, field: &str, value: &str) {
    let is_recorded = async || server.work("orders").await[field] == value;
    eventually((field, value), is_recorded).await;
}

#[tokio::test]
async fn a_job_that_sees_the_shutdown_is_interrupted_and_has_failed() {
    for style in STYLES {
        let (server, _sidecar, mut job) = working(style, "checks").await;
        job.signal(Signal::TERM);
        assert_eq!(job.prints("result").await, "interrupted");
        records(&server, "failure", "interrupted by a shutdown").await;
        assert_eq!(start(&server, style, "checks").prints("result").await, "False");
    }
}

#[tokio::test]
async fn a_job_that_never_sees_the_shutdown_has_finished() {
    for style in STYLES {
        let (server, _sidecar, mut job) = working(style, "deaf").await;
        job.signal(Signal::TERM);
        job.prints("shuts down").await;
        job.touch("finish");
        assert_eq!(job.prints("result").await, "True");
        records(&server, "outcome", "finished").await;
        assert!(!job.stderr().contains("unfinished"), "{}", job.stderr());
    }
}

#[tokio::test]
async fn a_job_is_interrupted_if_its_server_stops_or_dies() {
    for style in STYLES {
        for signal in [Signal::TERM, Signal::KILL] {
            let (_server, sidecar, mut job) = working(style, "checks").await;
            sidecar.signal(signal);
            assert_eq!(job.prints("result").await, "interrupted", "{style} {signal:?}");
        }
    }
}

#[tokio::test]
async fn a_job_gives_up_on_a_server_that_stands_still() {
    let server = Server::on(Store::file());
    let sidecar = server.start().await;
    sidecar.signal(Signal::STOP);
    let mut jobs = STYLES.map(|style| start(&server, style, "frequent"));
    for job in &mut jobs {
        job.prints("calls").await;
    }
    // This is far beyond the hold of 4 s, but within the 15 s that any other call waits for a line.
    sleep(Duration::from_secs(12)).await;
    sidecar.signal(Signal::CONT);
    for job in &mut jobs {
        assert_eq!(job.line().await, "result unknown");
    }
}

#[tokio::test]
async fn a_job_lasts_until_its_futures_have_ended() {
    for style in STYLES {
        let (server, _sidecar, mut job) = working(style, "future").await;
        assert_eq!(start(&server, style, "future").prints("result").await, "False");
        assert_eq!(job.stdout(), "calls\nworks\n");
        assert!(server.work("orders").await["outcome"].is_null());
        job.touch("finish");
        assert_eq!(job.prints("result").await, "True");
        records(&server, "outcome", "finished").await;
    }
}

#[tokio::test]
async fn a_service_that_returns_at_once_fails_despite_restart() {
    for style in STYLES {
        let server = Server::new().await;
        let _sidecar = server.start().await;
        let error = start(&server, style, "returns").prints("result").await;
        assert!(error.contains("has returned at once"), "{error}");
        records(&server, "failure", "returned at once").await;
    }
}

#[tokio::test]
async fn a_standby_handles_a_signal_that_another_thread_gets() {
    // Nobody listens, so no line of a server can wake the program.
    let server = Server::on(Store::file());
    for style in STYLES {
        let mut standby = start(&server, style, "stands-by");
        standby.logs("Trying again").await;
        standby.write("\n");
        assert_eq!(standby.prints("result").await, "None");
    }
}

mod alembic {
    use super::*;

    #[tokio::test]
    async fn the_app_with_alembic_ends_its_wait_on_sigterm_as_a_first_process() {
        let server = Server::on(Store::file());
        let _sidecar = server.start().await;
        let claim = format!(r#"{{"instance":"other","ttl_ms":{LONG}}}"#);
        server.post("shop-schema/acquire", &claim).await;
        let mut container = command("unshare");
        container
            .args([
                "--map-root-user",
                "--pid",
                "--kill-child",
                "python-with-alembic",
                "-c",
            ])
            .arg(program(None, "migrations.md", "python"))
            .env("PYTHONPATH", installed("python", None))
            .env("LEASEWARDEN_URL", &server.url);
        let mut container = Program::start(&mut container);
        container.logs("waiting for the lock").await;
        let app = fs::read_to_string(format!("/proc/{0}/task/{0}/children", container.id())).unwrap();
        kill_process(Pid::from_raw(app.trim().parse().unwrap()).unwrap(), Signal::TERM).unwrap();
        assert_eq!(container.code().await, Some(1));
        assert!(container.stderr().contains("Cancelled"), "{}", container.stderr());
    }
}
